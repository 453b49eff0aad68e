package typed

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"

	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
)

// MaxFileBytes bounds ReadFile. A system's whole CA bundle takes about a twentieth of it.
const MaxFileBytes = 4 << 20

var errTooLarge = fmt.Errorf("the file exceeds the limit of %d MiB", MaxFileBytes>>20)

// CheckSize applies the limit of ReadFile to a file that a library will read. It leaves every other error to that
// library.
func CheckSize(path string) error {
	info, err := os.Stat(path)
	switch {
	case err != nil:
	case info.Size() > MaxFileBytes:
		return &fs.PathError{Op: "read", Path: path, Err: errTooLarge}
	case info.Mode()&fs.ModeDevice != 0: // it has no size, and may have no end
		if _, err := ReadFile(path); errors.Is(err, errTooLarge) {
			return err
		}
	}
	return nil
}

// ReadFile returns the text of a file without a byte order mark. It decodes UTF-16, which Windows PowerShell writes by
// default. The error is an *fs.PathError.
func ReadFile(path string) ([]byte, error) {
	file, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer file.Close() //nolint:errcheck // only read
	raw, err := io.ReadAll(io.LimitReader(file, MaxFileBytes+1))
	if err != nil {
		return nil, err
	}
	text, _, err := transform.Bytes(unicode.BOMOverride(transform.Nop), raw)
	switch {
	case len(raw) > MaxFileBytes:
		err = errTooLarge
	case bytes.Count(text, []byte{0}) > len(text)/3: // in UTF-16, every second byte of ASCII text is zero
		err = errors.New("the file is binary, or UTF-16 without a byte order mark: save it as UTF-8")
	}
	if err != nil {
		return nil, &fs.PathError{Op: "read", Path: path, Err: err}
	}
	return text, nil
}

// ReadLines is ReadFile for formats in which indentation, blank lines and the kind of line end mean nothing, such as
// PEM.
func ReadLines(path string) (text []byte, err error) {
	raw, err := ReadFile(path)
	for line := range bytes.FieldsFuncSeq(raw, func(r rune) bool { return r == '\r' || r == '\n' }) {
		if line := Trim(string(line)); line != "" {
			text = append(append(text, line...), '\n')
		}
	}
	return text, err
}
