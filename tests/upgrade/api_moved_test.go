package upgrade

import (
	"fmt"
	"go/importer"
	"go/token"
	"go/types"
	"io"
	"os"
	"regexp"
	"slices"
	"strings"
)

// apidiff identifies a named type by its package. When a type moves to an internal package and leaves an alias, programs still compile, but
// apidiff reports every declaration that mentions it and compares those no further. This file compares them instead.

// publicAPI describes a module's importable declarations without regard to where their types are defined.
type publicAPI struct {
	// facts lists, for a name such as "./wal.Round", everything that a program may rely on.
	facts map[string][]string
	// moved maps the qualified name of an internal type to its public alias.
	moved    map[string]*types.TypeName
	packages types.Importer
}

// loadAPI reads the module in dir.
func loadAPI(dir string) (*publicAPI, error) {
	list, err := tool(dir, "go", "list", "-export", "-f", `{{if and .GoFiles (ne .Name "main")}}{{.ImportPath}} {{.Export}}{{end}}`, "./...")
	if err != nil {
		return nil, err
	}
	exports := map[string]string{}
	packages := importer.ForCompiler(token.NewFileSet(), "gc", func(path string) (io.ReadCloser, error) { return os.Open(exports[path]) })
	api := &publicAPI{facts: map[string][]string{}, moved: map[string]*types.TypeName{}, packages: packages}
	var objects []types.Object
	for line := range strings.Lines(list) {
		path, file, _ := strings.Cut(strings.TrimSpace(line), " ")
		if exports[path] = file; strings.Contains(path, "/internal/") {
			continue
		}
		pkg, err := packages.Import(path)
		if err != nil {
			return nil, err
		}
		for _, name := range pkg.Scope().Names() {
			o := pkg.Scope().Lookup(name)
			if !o.Exported() {
				continue
			}
			objects = append(objects, o)
			if alias, ok := o.(*types.TypeName); ok {
				if named, ok := types.Unalias(o.Type()).(*types.Named); ok && strings.Contains(named.String(), "/internal/") {
					api.moved[named.String()] = alias
				}
			}
		}
	}
	for _, o := range objects {
		name := "." + strings.TrimPrefix(o.Pkg().Path(), module) + "." + o.Name()
		api.facts[name], err = api.expand(api.describe(o), nil)
		if err != nil {
			return nil, err
		}
	}
	return api, nil
}

var internalType = regexp.MustCompile(`(` + regexp.QuoteMeta(module) + `[\w/]*/internal/[\w/]+)\.(\w+)`)

// expand replaces the names of internal types that have no public alias by those types' own facts. A program can use
// the fields and methods of such a type, but cannot name it. outer lists the types that are being expanded.
func (a *publicAPI) expand(facts, outer []string) (all []string, err error) {
	for _, fact := range facts {
		unnamed := internalType.ReplaceAllString(fact, "internal")
		all = append(all, unnamed)
		for i, m := range internalType.FindAllStringSubmatch(fact, -1) {
			if slices.Contains(outer, m[0]) {
				continue
			}
			pkg, err := a.packages.Import(m[1])
			if err != nil {
				return nil, err
			}
			inner, err := a.expand(a.describe(pkg.Scope().Lookup(m[2])), append(slices.Clip(outer), m[0]))
			if err != nil {
				return nil, err
			}
			for _, f := range inner {
				all = append(all, fmt.Sprintf("%s, in internal type %d: %s", unnamed, i+1, f))
			}
		}
	}
	return all, nil
}

func (a *publicAPI) describe(o types.Object) []string {
	switch o := o.(type) {
	case *types.Const:
		return []string{"const " + a.spell(o.Type()) + " = " + o.Val().ExactString()}
	case *types.Var:
		return []string{"var " + a.spell(o.Type())}
	case *types.Func:
		return []string{a.spell(o.Type())}
	}
	t := types.Unalias(o.Type())
	facts := []string{"type " + a.spell(t)}
	if types.Comparable(t) {
		facts = append(facts, "comparable")
	}
	switch u := t.Underlying().(type) {
	case *types.Struct:
		facts = append(append(facts, "struct"), a.fields(u)...)
	case *types.Interface:
		facts = append(facts, fmt.Sprintf("interface of %d methods", u.NumMethods()))
	default:
		facts = append(facts, "underlying "+a.spell(u))
	}
	for kind, receiver := range map[string]types.Type{"method": t, "pointer method": types.NewPointer(t)} {
		for m := range types.NewMethodSet(receiver).Methods() {
			if m.Obj().Exported() {
				facts = append(facts, kind+" "+m.Obj().Name()+" "+a.spell(m.Type()))
			}
		}
	}
	return facts
}

// fields lists a struct's exported fields, with those of the structs that it embeds by value.
func (a *publicAPI) fields(s *types.Struct) (facts []string) {
	for f := range s.Fields() {
		if f.Exported() {
			facts = append(facts, "field "+f.Name()+" "+a.spell(f.Type()))
		}
		if inner, ok := f.Type().Underlying().(*types.Struct); ok && f.Embedded() {
			facts = append(facts, a.fields(inner)...)
		}
	}
	return facts
}

var qualifiedName = regexp.MustCompile(`\w[\w./-]*\.\w+`)

// spell writes a type without parameter names, and with moved types under their public names.
func (a *publicAPI) spell(t types.Type) string {
	switch t := types.Unalias(t).(type) {
	case *types.Signature:
		return fmt.Sprintf("func%s %s variadic=%t", a.spell(t.Params()), a.spell(t.Results()), t.Variadic())
	case *types.Tuple:
		var list []string
		for v := range t.Variables() {
			list = append(list, a.spell(v.Type()))
		}
		return "(" + strings.Join(list, ", ") + ")"
	default:
		return qualifiedName.ReplaceAllStringFunc(t.String(), func(name string) string {
			if alias := a.moved[name]; alias != nil {
				return alias.Pkg().Path() + "." + alias.Name()
			}
			return name
		})
	}
}

// typeChange matches apidiff's report of a changed type, and captures the package and the top-level name.
var typeChange = regexp.MustCompile(`^- (\./[\w/]+)\.(?:\(\*)?(\w+)[^:]*: changed from `)

// recheck returns what is really incompatible about one line of apidiff's report. A changed type is compared again by the released facts
// of its declaration; any other line stands.
func (a *publicAPI) recheck(line string, released map[string][]string) (broken []string) {
	m := typeChange.FindStringSubmatch(line)
	if m == nil || released[m[1]+"."+m[2]] == nil {
		return []string{line}
	}
	name := m[1] + "." + m[2]
	for _, fact := range released[name] {
		if !slices.Contains(a.facts[name], fact) {
			broken = append(broken, fmt.Sprintf("- %s: lost %s", name, fact))
		}
	}
	return broken
}
