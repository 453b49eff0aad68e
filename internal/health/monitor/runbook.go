package monitor

import (
	"bytes"
	"html/template"
	"net/http"
	"sync"

	"github.com/yuin/goldmark"
	"github.com/yuin/goldmark/extension"
	"github.com/yuin/goldmark/parser"

	"github.com/relay/relay/internal/text/runbook"
)

// runbookHTML makes the runbook once, when somebody first reads it.
var runbookHTML = sync.OnceValues(func() (template.HTML, error) {
	source := runbook.Page()
	var b bytes.Buffer
	err := goldmark.New(goldmark.WithExtensions(extension.Table), goldmark.WithParserOptions(parser.WithAutoHeadingID())).
		Convert([]byte(source), &b)
	return template.HTML(b.String()), err
})

// serveRunbook answers with the runbook of this version, which is there when the internet is not.
func (p *page) serveRunbook(rw http.ResponseWriter, _ *http.Request) {
	text, err := runbookHTML()
	if err != nil {
		http.Error(rw, "the runbook cannot be made: "+err.Error(), http.StatusInternalServerError)
		return
	}
	p.head(rw)
	_ = p.template.ExecuteTemplate(rw, "runbook", struct { // the client may be gone
		Style   template.CSS
		Version string
		Text    template.HTML
	}{template.CSS(p.style), p.facts.Version, text})
}
