package logread

import (
	"go/ast"
	"go/parser"
	"go/token"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// A reader that filters aborted records or chooses a source by itself has to be taught every new kind of storage.
func TestReaders_LeaveIsolationAndSourcesToThisPackage(t *testing.T) {
	// The files that may make a call, by the end of its name.
	allowed := map[string][]string{
		"Hides": nil, "Aborted": nil, "AnyAborted": nil, "AnyControl": nil, "NeedsFiltering": nil,
		"Embedded": nil, "ParcelFrom": nil, "Survivors.Read": nil, "compactionState.Read": nil,
		"Store.Read": {"delivery/reads.go"}, // on behalf of a Store
		"cfg.Read":   {"compact/read.go"},   // it implements Survivors
		"InTail":     {"delivery/refer.go"}, // it asks what a read would cost, and reads nothing
	}
	for _, pkg := range []string{"delivery", "delivery/compact", "delivery/dlq", "delivery/jobs", "delivery/timerstore"} {
		paths, _ := filepath.Glob(filepath.Join("../..", pkg, "*.go"))
		if len(paths) == 0 {
			t.Fatalf("package %s has moved", pkg)
		}
		for _, path := range paths {
			if strings.HasSuffix(path, "_test.go") {
				continue
			}
			file, err := parser.ParseFile(token.NewFileSet(), path, nil, parser.SkipObjectResolution)
			if err != nil {
				t.Fatal(err)
			}
			name := filepath.Base(pkg) + "/" + filepath.Base(path)
			for node := range ast.Preorder(file) {
				call, ok := node.(*ast.CallExpr)
				if !ok {
					continue
				}
				callee := selectors(call.Fun)
				for end, files := range allowed {
					if strings.HasSuffix(callee, "."+end) && !slices.Contains(files, name) {
						t.Errorf("%s calls %s: use an Iterator or Store.Get", name, end)
					}
				}
			}
		}
	}
}

// selectors returns ".b.c" for a.b.c.
func selectors(e ast.Expr) string {
	if s, ok := e.(*ast.SelectorExpr); ok {
		return selectors(s.X) + "." + s.Sel.Name
	}
	return ""
}
