package reference

import (
	"go/ast"
	"go/parser"
	"go/token"
	"path/filepath"
	"strings"
)

// Constants adds a row with the value and the comment of each constant in a source file.
func (p *Page) Constants(file string) {
	for node := range ast.Preorder(p.parse(file)) {
		if decl, ok := node.(*ast.GenDecl); ok && decl.Tok == token.CONST {
			for _, spec := range decl.Specs {
				constant := spec.(*ast.ValueSpec)
				p.Row(constant.Values[0].(*ast.BasicLit).Value, oneLine(constant.Comment.Text()))
			}
		}
	}
}

// comments returns the comments of the struct fields in a package of this module, by Type.Field.
func (p *Page) comments(importPath string) map[string]string {
	if known, ok := p.docs[importPath]; ok {
		return known
	}
	files, err := filepath.Glob(filepath.Join(root, strings.TrimPrefix(importPath, "github.com/relay/relay"), "*.go"))
	if err != nil {
		p.t.Fatal(err)
	}
	found := map[string]string{}
	for _, file := range files {
		if strings.HasSuffix(file, "_test.go") {
			continue
		}
		owner := ""
		ast.Inspect(p.parse(file), func(node ast.Node) bool {
			switch node := node.(type) {
			case *ast.FuncDecl:
				return false
			case *ast.TypeSpec:
				owner = node.Name.Name
			case *ast.Field:
				if node.Tag != nil && node.Names != nil {
					found[owner+"."+node.Names[0].Name] = oneLine(node.Doc.Text() + node.Comment.Text())
				}
			}
			return true
		})
	}
	p.docs[importPath] = found
	return found
}

func (p *Page) parse(file string) *ast.File {
	tree, err := parser.ParseFile(token.NewFileSet(), file, nil, parser.ParseComments|parser.SkipObjectResolution)
	if err != nil {
		p.t.Fatal(err)
	}
	return tree
}

func oneLine(text string) string { return strings.Join(strings.Fields(text), " ") }
