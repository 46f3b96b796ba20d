package main

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"go/ast"
	"go/importer"
	"go/parser"
	"go/token"
	"go/types"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
)

// tagSets are the build tags under which a package is checked. Together they select every Linux file of the module.
var tagSets = []string{"uring", "", "uring,mutants,interop,race,modeldisk,poison,clockshift"}

// unit is a package with its internal tests, or its external tests, type-checked under one set of tags.
type unit struct {
	fset  *token.FileSet
	files []*ast.File
	pkg   *types.Package
	info  *types.Info
}

// listed is a package as `go list` describes it.
type listed struct {
	ImportPath, Export                 string
	GoFiles, TestGoFiles, XTestGoFiles []string
	Imports, TestImports               []string
	ImportMap                          map[string]string
}

// load returns the units of the package in dir. Tag sets that select the same files are checked once.
func load(dir string) (units []*unit, err error) {
	seen := map[string]bool{}
	for _, tags := range tagSets {
		list, err := goList(dir, tags, ".")
		if err != nil {
			return nil, err
		}
		p := list[0]
		files := slices.Concat(p.GoFiles, p.TestGoFiles)
		key := strings.Join(slices.Concat(files, p.XTestGoFiles), " ")
		if seen[key] {
			continue
		}
		seen[key] = true

		// Only external tests need the package itself compiled.
		args := slices.Concat([]string{"-export", "-deps", "unsafe"}, p.Imports, p.TestImports)
		if len(p.XTestGoFiles) > 0 {
			args = []string{"-export", "-deps", "-test", "."}
		}
		deps, err := goList(dir, tags, args...)
		if err != nil {
			return nil, err
		}
		for i, names := range [][]string{files, p.XTestGoFiles} {
			if len(names) == 0 {
				continue
			}
			path := p.ImportPath + strings.Repeat("_test", i)
			u, err := check(dir, path, names, exportFiles(deps, fmt.Sprintf("%s [%s.test]", path, p.ImportPath)))
			if err != nil {
				return nil, fmt.Errorf("with the tags %q: %w", tags, err)
			}
			units = append(units, u)
		}
	}
	return units, nil
}

func goList(dir, tags string, args ...string) (list []listed, err error) {
	const fields = "-json=ImportPath,Export,GoFiles,TestGoFiles,XTestGoFiles,Imports,TestImports,ImportMap"
	cmd := exec.Command("go", append([]string{"list", fields, "-tags=" + tags}, args...)...)
	var stderr bytes.Buffer
	cmd.Dir, cmd.Stderr = dir, &stderr
	out, err := cmd.Output()
	if err != nil {
		return nil, fmt.Errorf("go list in %s: %w: %s", dir, err, &stderr)
	}
	for d := json.NewDecoder(bytes.NewReader(out)); d.More(); {
		var p listed
		if err := d.Decode(&p); err != nil {
			return nil, err
		}
		list = append(list, p)
	}
	return list, nil
}

// exportFiles returns a lookup of compiled packages, as the package named importing sees them.
func exportFiles(deps []listed, importing string) importer.Lookup {
	exports := map[string]string{}
	var variants map[string]string
	for _, p := range deps {
		exports[p.ImportPath] = p.Export
		if p.ImportPath == importing {
			variants = p.ImportMap
		}
	}
	return func(path string) (io.ReadCloser, error) { return os.Open(exports[cmp.Or(variants[path], path)]) }
}

func check(dir, path string, names []string, lookup importer.Lookup) (*unit, error) {
	u := &unit{fset: token.NewFileSet(), info: &types.Info{
		Types: map[ast.Expr]types.TypeAndValue{}, Defs: map[*ast.Ident]types.Object{}, Uses: map[*ast.Ident]types.Object{},
	}}
	for _, name := range names {
		f, err := parser.ParseFile(u.fset, filepath.Join(dir, name), nil, parser.ParseComments|parser.SkipObjectResolution)
		if err != nil {
			return nil, err
		}
		u.files = append(u.files, f)
	}
	config := types.Config{Importer: importer.ForCompiler(u.fset, "gc", lookup)}
	var err error
	u.pkg, err = config.Check(path, u.fset, u.files, u.info)
	return u, err
}

// declaration returns where the unit declares what an identifier names, or token.NoPos if that is declared elsewhere.
// An embedded field counts as its type, because they share their name.
func (u *unit) declaration(id *ast.Ident) token.Pos {
	obj := cmp.Or(u.info.Uses[id], u.info.Defs[id])
	if v, ok := obj.(*types.Var); ok && v.Embedded() {
		t := v.Type()
		if p, ok := t.(*types.Pointer); ok {
			t = p.Elem()
		}
		if named, ok := t.(interface{ Obj() *types.TypeName }); ok {
			obj = named.Obj()
		}
	}
	switch _, imported := obj.(*types.PkgName); {
	case obj == nil:
		return id.Pos() // the variable of a type switch, or the package's name
	case imported || obj.Pkg() != u.pkg:
		return token.NoPos
	}
	return obj.Pos()
}

func (u *unit) path(f *ast.File) string { return u.fset.File(f.Pos()).Name() }

// identifiers returns those of a node, in source order.
func identifiers(n ast.Node) (list []*ast.Ident) {
	for n := range ast.Preorder(n) {
		if id, ok := n.(*ast.Ident); ok {
			list = append(list, id)
		}
	}
	return list
}
