package main

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"go/ast"
	"go/scanner"
	"go/token"
	"go/types"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

// hashPackage returns the hash of the package in dir. Renamed tests and files count under their old names.
func hashPackage(dir string, names renames) (string, error) {
	units, err := load(dir)
	if err != nil {
		return "", err
	}
	oldNames := names.inverse()
	var text strings.Builder
	checked := map[string]bool{}
	for _, u := range units {
		n := normalizer{unit: u, out: &text, oldNames: oldNames, numbers: map[token.Pos]int{}}
		if err := n.writeUnit(); err != nil {
			return "", err
		}
		for _, f := range u.files {
			checked[u.path(f)] = true
		}
	}
	// A file that no tag set selects, such as one for another system, must not change at all.
	paths, err := filepath.Glob(filepath.Join(dir, "*.go"))
	if err != nil {
		return "", err
	}
	for _, path := range slices.DeleteFunc(paths, func(path string) bool { return checked[path] }) {
		source, err := os.ReadFile(path)
		if err != nil {
			return "", err
		}
		fmt.Fprintf(&text, "%s %q\n", filepath.Base(path), source)
	}
	return fmt.Sprintf("%x", sha256.Sum256([]byte(text.String()))), nil
}

// normalizer writes a unit as text in which each unexported name is a number.
type normalizer struct {
	*unit
	out      *strings.Builder
	oldNames map[string]string
	numbers  map[token.Pos]int // by declaration, in order of first appearance
}

func (n *normalizer) oldName(name string) string { return cmp.Or(n.oldNames[name], name) }

func (n *normalizer) fileName(f *ast.File) string { return n.oldName(filepath.Base(n.path(f))) }

func (n *normalizer) number(declared token.Pos) int {
	if n.numbers[declared] == 0 {
		n.numbers[declared] = len(n.numbers) + 1
	}
	return n.numbers[declared]
}

func (n *normalizer) writeUnit() error {
	files := slices.SortedFunc(slices.Values(n.files), func(a, b *ast.File) int {
		return cmp.Compare(n.fileName(a), n.fileName(b))
	})
	for _, f := range files {
		fmt.Fprintln(n.out, "\nfile", n.fileName(f))
		if err := n.writeTokens(f); err != nil {
			return err
		}
	}
	n.writeInitOrder()
	n.writeImplementations(files)
	return nil
}

var expectedOutput = regexp.MustCompile(`(?i)^\s*(unordered )?output:`)

func (n *normalizer) writeTokens(f *ast.File) error {
	source, err := os.ReadFile(n.path(f))
	if err != nil {
		return err
	}
	byPosition := map[token.Pos]*ast.Ident{}
	for _, id := range identifiers(f) {
		byPosition[id.Pos()] = id
	}
	outputs := map[token.Pos]string{}
	for _, group := range f.Comments {
		if expectedOutput.MatchString(group.Text()) {
			outputs[group.Pos()] = group.Text()
		}
	}
	var s scanner.Scanner
	s.Init(n.fset.File(f.Pos()), source, nil, scanner.ScanComments)
	// A comma or semicolon before a closing bracket depends on the layout, so each waits for the next token.
	separator := ""
	for pos, tok, lit := s.Scan(); tok != token.EOF; pos, tok, lit = s.Scan() {
		if tok == token.COMMENT {
			if strings.HasPrefix(lit, "//go:") || strings.HasPrefix(lit, "//line ") || outputs[pos] != "" {
				fmt.Fprintf(n.out, "%q ", cmp.Or(outputs[pos], lit))
			}
			continue
		}
		if tok != token.RPAREN && tok != token.RBRACE {
			n.out.WriteString(separator)
		}
		separator = ""
		switch id := byPosition[pos]; {
		case tok == token.COMMA || tok == token.SEMICOLON:
			separator = tok.String()
		case tok == token.IDENT && id != f.Name:
			fmt.Fprintf(n.out, "%s ", n.identifier(id))
		default:
			fmt.Fprintf(n.out, "%s%q ", tok, lit)
		}
	}
	return nil
}

func (n *normalizer) identifier(id *ast.Ident) string {
	declared := n.declaration(id)
	switch {
	case !declared.IsValid(), id.Name == "_", id.Name == "init", id.Name == "main":
		return id.Name
	case isTest(id.Name):
		return n.oldName(id.Name)
	case id.IsExported():
		// The number shows which declaration it is, if a rename uncovers another of the same name.
		return fmt.Sprint(id.Name, "#", n.number(declared))
	}
	return fmt.Sprint("#", n.number(declared))
}

// writeInitOrder covers what the order of the files decides: that of init functions, and of initializers that call one
// of the package's functions.
func (n *normalizer) writeInitOrder() {
	for _, initializer := range n.info.InitOrder {
		callsOwn := slices.ContainsFunc(identifiers(initializer.Rhs), func(id *ast.Ident) bool {
			f, ok := n.info.Uses[id].(*types.Func)
			return ok && f.Pkg() == n.pkg
		})
		if callsOwn {
			fmt.Fprintln(n.out, "initialize", n.number(initializer.Lhs[0].Pos()))
		}
	}
	for _, f := range n.files {
		for _, d := range f.Decls {
			if fn, ok := d.(*ast.FuncDecl); ok && fn.Recv == nil && fn.Name.Name == "init" {
				fmt.Fprintln(n.out, "init in", n.fileName(f))
			}
		}
	}
}

// writeImplementations lists which of the unit's types satisfy which of its interfaces. Renaming a method can change
// the result of a type assertion without breaking the build.
func (n *normalizer) writeImplementations(files []*ast.File) {
	declared := map[int]types.Type{}
	for _, obj := range n.info.Defs {
		if name, ok := obj.(*types.TypeName); ok {
			declared[n.number(name.Pos())] = name.Type()
		}
	}
	numbers := slices.Sorted(maps.Keys(declared))
	for _, f := range files {
		for node := range ast.Preorder(f) {
			literal, ok := node.(*ast.InterfaceType)
			if !ok {
				continue
			}
			iface := n.info.TypeOf(literal).(*types.Interface)
			fmt.Fprint(n.out, "\ninterface")
			for _, number := range numbers {
				t := declared[number]
				fmt.Fprint(n.out, " ", types.Implements(t, iface), types.Implements(types.NewPointer(t), iface))
			}
		}
	}
}
