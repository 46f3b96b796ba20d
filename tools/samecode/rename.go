package main

import (
	"cmp"
	"errors"
	"fmt"
	"go/ast"
	"go/format"
	"go/token"
	"go/types"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// renames maps old names, in the forms that the package comment lists, to new ones.
type renames map[string]string

func readRenames(path string) (renames, error) {
	text, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	names := renames{}
	for i, line := range strings.Split(strings.TrimPrefix(string(text), "\uFEFF"), "\n") {
		switch words := strings.Fields(line); {
		case len(words) == 0 || strings.HasPrefix(words[0], "#"):
		case len(words) != 2 || (!isFile(words[0]) && !token.IsIdentifier(words[1])):
			return nil, fmt.Errorf("%s:%d: write an old name and a new name", path, i+1)
		case names[words[0]] != "":
			return nil, fmt.Errorf("%s:%d: %s is listed twice", path, i+1, words[0])
		default:
			names[words[0]] = words[1]
		}
	}
	return names, nil
}

func isFile(name string) bool { return strings.HasSuffix(name, ".go") }

func isTest(name string) bool {
	return slices.ContainsFunc([]string{"Test", "Benchmark", "Fuzz"}, func(prefix string) bool {
		return strings.HasPrefix(name, prefix)
	})
}

// inverse returns the old names of the tests and files.
func (r renames) inverse() map[string]string {
	old := map[string]string{}
	for from, to := range r {
		if isFile(from) || (isTest(from) && token.IsIdentifier(from)) {
			old[to] = from
		}
	}
	return old
}

// edit replaces an identifier.
type edit struct{ from, to string }

// rename applies names to the package in dir. It changes nothing unless every old name exists.
func rename(dir string, names renames) error {
	units, err := load(dir)
	if err != nil {
		return err
	}
	edits := map[string]map[int]edit{} // by path and offset
	unused := maps.Clone(names)
	for _, u := range units {
		declared := u.qualifiedNames()
		for _, f := range u.files {
			path := u.path(f)
			if edits[path] == nil {
				edits[path] = map[int]edit{}
			}
			delete(unused, filepath.Base(path))
			for _, id := range identifiers(f) {
				if name := declared[u.declaration(id)]; names[name] != "" {
					edits[path][u.fset.Position(id.Pos()).Offset] = edit{id.Name, names[name]}
					delete(unused, name)
				}
			}
		}
	}
	if len(unused) > 0 {
		return fmt.Errorf("%s has no %s", dir, strings.Join(slices.Sorted(maps.Keys(unused)), ", "))
	}
	targets := map[string]bool{}
	for from, to := range names {
		if !isFile(from) {
			continue
		}
		if _, err := os.Stat(filepath.Join(dir, to)); err == nil || targets[to] {
			return fmt.Errorf("cannot rename %s: the name %s is taken", from, to)
		}
		targets[to] = true
	}
	for path, list := range edits {
		name := filepath.Base(path)
		err = errors.Join(err, applyEdits(path, list), os.Rename(path, filepath.Join(dir, cmp.Or(names[name], name))))
	}
	return err
}

func applyEdits(path string, edits map[int]edit) error {
	source, err := os.ReadFile(path)
	if err != nil || len(edits) == 0 {
		return err
	}
	for _, offset := range slices.Backward(slices.Sorted(maps.Keys(edits))) {
		e := edits[offset]
		source = slices.Replace(source, offset, offset+len(e.from), []byte(e.to)...)
	}
	if source, err = format.Source(source); err != nil {
		return err
	}
	return os.WriteFile(path, source, 0o600) // an existing file keeps its mode
}

// qualifiedNames returns, for each declaration, the name by which a rename refers to it.
func (u *unit) qualifiedNames() map[token.Pos]string {
	names := map[token.Pos]string{}
	declare := func(prefix string, n ast.Node) {
		for _, id := range identifiers(n) {
			if u.declaration(id) == id.Pos() && names[id.Pos()] == "" {
				names[id.Pos()] = prefix + id.Name
			}
		}
	}
	for _, name := range u.pkg.Scope().Names() {
		names[u.pkg.Scope().Lookup(name).Pos()] = name
	}
	for _, f := range u.files {
		for n := range ast.Preorder(f) {
			switch n := n.(type) {
			case *ast.TypeSpec:
				declare(n.Name.Name+".", n.Type)
			case *ast.FuncDecl:
				name := n.Name.Name
				if n.Recv != nil {
					name = receiverName(u.info.TypeOf(n.Recv.List[0].Type)) + "." + name
				}
				names[n.Name.Pos()] = name
				declare(name+"/", n)
			}
		}
	}
	return names
}

func receiverName(t types.Type) string {
	if p, ok := t.(*types.Pointer); ok {
		t = p.Elem()
	}
	return types.Unalias(t).(*types.Named).Obj().Name()
}
