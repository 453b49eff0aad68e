package stream

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/synadia-io/orbit.go/natscontext"

	"github.com/relay/relay/internal/text/typed"
)

// readContext reads a context of the nats CLI, by its name or by the absolute path of its file.
func readContext(name string) (natscontext.Settings, error) {
	path := name
	if !filepath.IsAbs(name) {
		if strings.Contains(name, "..") || strings.ContainsRune(name, filepath.Separator) {
			return natscontext.Settings{}, errors.New("want the name of a context, or the absolute path of its file")
		}
		parent := os.Getenv("XDG_CONFIG_HOME")
		if parent == "" {
			home, err := os.UserHomeDir()
			if err != nil {
				return natscontext.Settings{}, err
			}
			parent = filepath.Join(home, ".config")
		}
		path = filepath.Join(parent, "nats", "context", name+".json")
	}
	data, err := typed.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return natscontext.Settings{}, fmt.Errorf("there is no such context (looked for %s)", path)
	}
	if err != nil {
		return natscontext.Settings{}, err
	}
	var settings natscontext.Settings
	if err := json.Unmarshal(data, &settings); err != nil {
		if syntax, ok := errors.AsType[*json.SyntaxError](err); ok { // its text may quote a character of the password
			err = fmt.Errorf("invalid JSON in line %d", 1+bytes.Count(data[:syntax.Offset], []byte("\n")))
		}
		return natscontext.Settings{}, fmt.Errorf("%s is not a context file: %w", path, err)
	}
	return settings, checkContext(settings)
}

// checkContext refuses settings that relay does not support.
func checkContext(s natscontext.Settings) error {
	switch {
	case s.NSCLookup != "":
		return errors.New("it reads its credentials with nsc: export them to a file, and use that as nats-creds")
	case s.WinCertStoreType != "":
		return errors.New("it reads its certificates from a Windows store: use files instead")
	case s.UserJwt != "" && s.NKey == "":
		return errors.New("it sets user_jwt without nkey")
	}
	return nil
}

// expandHome replaces a leading ~ by the user's home directory, if that is known.
func expandHome(path string) string {
	rest, ok := strings.CutPrefix(path, "~")
	if !ok {
		return path
	}
	home, err := os.UserHomeDir()
	if err != nil {
		return path
	}
	return home + rest
}
