package stream

import (
	"fmt"
	"strings"
)

// Pattern returns a filter that matches every subject of the template: the constant tokens at its beginning, and ">".
// For outbox.{topic}.v1 that is outbox.>. A template without columns is its own filter. Pattern also takes the
// constant prefix of a template, which ends in a dot.
func Pattern(template string) (string, error) {
	prefix, _, hasColumn := strings.Cut(template, "{")
	if !hasColumn && !strings.HasSuffix(prefix, ".") {
		if prefix == "" {
			return "", ErrSubjectPrefix
		}
		return prefix, nil
	}
	end := strings.LastIndexByte(prefix, '.')
	if end <= 0 {
		return "", fmt.Errorf("%w (%q): begin it with a constant word, for example outbox.%s", ErrSubjectPrefix, template, template)
	}
	return prefix[:end+1] + ">", nil
}

// Covered reports whether one of the filters matches every subject that pattern matches.
func Covered(filters []string, pattern string) bool {
	for _, filter := range filters {
		if covers(strings.Split(filter, "."), strings.Split(pattern, ".")) {
			return true
		}
	}
	return false
}

// covers reports whether filter matches every subject that pattern matches. Both are split into tokens.
func covers(filter, pattern []string) bool {
	for i, token := range filter {
		switch {
		case i >= len(pattern):
			return false
		case token == ">":
			return true
		case pattern[i] == ">" || (token != "*" && token != pattern[i]):
			return false
		}
	}
	return len(filter) == len(pattern)
}

// touched reports whether one of the filters matches at least one subject that pattern matches.
func touched(filters []string, pattern string) bool {
	for _, filter := range filters {
		if overlaps(strings.Split(filter, "."), strings.Split(pattern, ".")) {
			return true
		}
	}
	return false
}

// overlaps reports whether filter matches at least one subject that pattern matches. Both are split into tokens. In
// pattern, only ">" counts as a wildcard; [Pattern] makes no other.
func overlaps(filter, pattern []string) bool {
	for i := 0; i < len(filter) && i < len(pattern); i++ {
		if filter[i] == ">" || pattern[i] == ">" {
			return true
		}
		if filter[i] != "*" && filter[i] != pattern[i] {
			return false
		}
	}
	return len(filter) == len(pattern)
}
