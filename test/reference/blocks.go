package reference

import (
	"regexp"
	"strings"
	"testing"
)

// Block is a fenced code block of a Markdown page.
type Block struct {
	Language string
	Text     string // without the indentation of a list, and without the last line break
	End      int    // the offset in the page after the closing fence
}

var fenced = regexp.MustCompile("(?ms)^( *)```(\\w*)(\n.*?)\n *```$")

// Blocks returns the code blocks of a page, or of a part that begins outside a block.
func Blocks(page string) (blocks []Block) {
	for _, at := range fenced.FindAllStringSubmatchIndex(page, -1) {
		group := func(n int) string { return page[at[2*n]:at[2*n+1]] }
		text := strings.ReplaceAll(group(3), "\n"+group(1), "\n")
		blocks = append(blocks, Block{Language: group(2), Text: strings.TrimPrefix(text, "\n"), End: at[1]})
	}
	return blocks
}

// BlockWith returns the text of the first code block that contains some words.
func BlockWith(t testing.TB, page, words string) string {
	t.Helper()
	for _, block := range Blocks(page) {
		if strings.Contains(block.Text, words) {
			return block.Text
		}
	}
	t.Fatalf("the page has no code block with %q", words)
	return ""
}

// HereDocuments returns what a shell script has between each <<EOF and its EOF.
func HereDocuments(script string) (documents []string) {
	for _, m := range regexp.MustCompile(`(?ms)<<EOF\n(.*?)\nEOF$`).FindAllStringSubmatch(script, -1) {
		documents = append(documents, m[1])
	}
	return documents
}
