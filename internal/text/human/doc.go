// Package human formats sizes, times and texts for people, in files and on terminals.
package human
