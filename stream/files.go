package stream

import (
	"errors"
	"io/fs"
	"os"
	"regexp"

	"github.com/relay/relay/internal/text/typed"
)

var blankLines = regexp.MustCompile(`[\r\n]\s*$`)

// readSecret reads a secret from a file, without the line end and any blank lines after it.
func readSecret(key, path string, secret *string) error {
	if path == "" {
		return nil
	}
	text, err := typed.ReadFile(path)
	if err != nil {
		return fileError(key, path, err)
	}
	*secret = blankLines.ReplaceAllString(string(text), "")
	if *secret == "" {
		return &ConfigError{Key: key, Value: path, Reason: "the file is empty"}
	}
	return nil
}

// checkFile returns a *ConfigError for the setting key if its file cannot be opened. An empty path is not checked.
func checkFile(key, path string) error {
	if path == "" {
		return nil
	}
	file, err := os.Open(path) //nolint:gosec // the operator names the file
	if err == nil {
		err = file.Close()
	}
	if err != nil {
		return fileError(key, path, err)
	}
	return nil
}

func fileError(key, path string, err error) error {
	if pathErr, ok := errors.AsType[*fs.PathError](err); ok {
		err = pathErr.Err
	}
	return &ConfigError{Key: key, Value: path, Reason: err.Error()}
}
