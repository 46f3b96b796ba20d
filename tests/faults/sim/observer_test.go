package sim

import (
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// A safety check that waits for an event which nobody logs would pass forever.
func TestObserver_EveryObservedEventIsLoggedByTheBroker(t *testing.T) {
	var logged []string
	for _, root := range []string{"../../../engine", "../../../wal"} {
		err := filepath.WalkDir(root, func(path string, _ fs.DirEntry, err error) error {
			if strings.HasSuffix(path, ".go") && !strings.HasSuffix(path, "_test.go") {
				logged = append(logged, loggedEvents(parseSource(t, path))...)
			}
			return err
		})
		if err != nil {
			t.Fatal(err)
		}
	}
	observed := eventsIn(parseSource(t, "observer.go"))
	if len(observed) < len(situations)+len(damageFound) {
		t.Fatalf("found only %d events in observer.go", len(observed))
	}
	for _, name := range observed {
		if !slices.Contains(logged, name) {
			t.Errorf("the simulator observes logevent.%s, but neither engine nor wal logs it", name)
		}
	}
}

func parseSource(t *testing.T, path string) *ast.File {
	t.Helper()
	file, err := parser.ParseFile(token.NewFileSet(), path, nil, parser.SkipObjectResolution)
	if err != nil {
		t.Fatal(err)
	}
	return file
}

// loggedEvents returns the events that a file passes to a logger, directly, through the engine's table of replica events,
// or as the begin and end of one of the store's conditions.
func loggedEvents(file *ast.File) (names []string) {
	for node := range ast.Preorder(file) {
		switch node := node.(type) {
		case *ast.CallExpr:
			method, ok := node.Fun.(*ast.SelectorExpr)
			if ok && slices.Contains([]string{"Debug", "Info", "Warn", "Error", "Log", "LogAttrs"}, method.Sel.Name) {
				names = append(names, eventsIn(node)...)
			}
		case *ast.KeyValueExpr:
			key, ok := node.Key.(*ast.Ident)
			if ok && (key.Name == "beginEvent" || key.Name == "endEvent") {
				names = append(names, eventsIn(node)...)
			}
		case *ast.ValueSpec:
			if node.Names[0].Name == "replicaEventLevelsAndIDs" {
				names = append(names, eventsIn(node)...)
			}
		}
	}
	return names
}

// eventsIn returns the Go names of the catalog entries that are mentioned under root.
func eventsIn(root ast.Node) (names []string) {
	for node := range ast.Preorder(root) {
		if s, ok := node.(*ast.SelectorExpr); ok && s.Sel.Name != "ID" && s.Sel.Name != "Of" {
			if pkg, ok := s.X.(*ast.Ident); ok && pkg.Name == "logevent" {
				names = append(names, s.Sel.Name)
			}
		}
	}
	return names
}
