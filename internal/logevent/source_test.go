package logevent

import (
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"io/fs"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/internal/testkit/doctest"
)

// brokerDirs hold the code that writes the broker's log.
var brokerDirs = []string{"cmd/internal", "cmd/mortarctl/internal", "cmd/mortard", "cmd/mortarmq/internal/restore",
	"engine", "internal", "net", "ring", "wal"}

// logsAtInfoOrAbove recognizes the methods of slog.Logger by name and number of arguments. A level that is computed counts as high enough.
func logsAtInfoOrAbove(call *ast.CallExpr) bool {
	method, ok := call.Fun.(*ast.SelectorExpr)
	if !ok || types.ExprString(method) == "http.Error" {
		return false
	}
	switch strings.TrimSuffix(method.Sel.Name, "Context") {
	case "Info", "Warn", "Error":
		return len(call.Args) > 0
	case "Log", "LogAttrs":
		return len(call.Args) > 2 && types.ExprString(call.Args[1]) != "slog.LevelDebug"
	}
	return false
}

func callsAttr(root ast.Node) bool {
	for n := range ast.Preorder(root) {
		if call, ok := n.(*ast.CallExpr); ok && strings.HasSuffix(types.ExprString(call), ".Attr()") {
			return true
		}
	}
	return false
}

// carriesID looks for ID.Attr in the arguments, and in assignments within decl to a slice that is passed as attrs... .
func carriesID(call *ast.CallExpr, decl ast.Decl) bool {
	if slices.ContainsFunc(call.Args, func(arg ast.Expr) bool { return callsAttr(arg) }) {
		return true
	}
	last := types.ExprString(call.Args[len(call.Args)-1])
	for n := range ast.Preorder(decl) {
		if set, ok := n.(*ast.AssignStmt); ok && types.ExprString(set.Lhs[0]) == last && callsAttr(set) {
			return true
		}
	}
	return false
}

// logCalls returns how many log calls of a file need an id, and the positions of those that have none. src is as for parser.ParseFile.
func logCalls(t *testing.T, path string, src any) (calls int, missing []token.Position) {
	t.Helper()
	files := token.NewFileSet()
	file, err := parser.ParseFile(files, path, src, parser.SkipObjectResolution)
	if err != nil {
		t.Fatal(err)
	}
	for _, decl := range file.Decls {
		for n := range ast.Preorder(decl) {
			if call, ok := n.(*ast.CallExpr); ok && logsAtInfoOrAbove(call) {
				calls++
				if !carriesID(call, decl) {
					missing = append(missing, files.Position(call.Pos()))
				}
			}
		}
	}
	return calls, missing
}

func TestLogCalls_FindsRecordsWithoutAnID(t *testing.T) {
	for body, want := range map[string]int{
		`log.Warn("x", "k", 1)`:                      1,
		`log.With("k", 1).ErrorContext(ctx, "x")`:    1,
		`log.Log(ctx, level, "x")`:                   1,
		`a := []any{id.Attr()}; log.Info("x", b...)`: 1,
		`a := []any{id.Attr()}; log.Info("x", a...)`: 0,
		`log.Warn("x", logevent.X.Attr())`:           0,
		`log.LogAttrs(ctx, slog.LevelDebug, "x")`:    0,
		`http.Error(w, err.Error(), 500)`:            0,
	} {
		if _, missing := logCalls(t, "x.go", "package x; func f() {"+body+"}"); len(missing) != want {
			t.Errorf("%s: %d calls without an id, want %d", body, len(missing), want)
		}
	}
}

func TestBroker_EveryRecordAtInfoOrAboveHasAnID(t *testing.T) {
	total := 0
	for _, dir := range brokerDirs {
		err := filepath.WalkDir(filepath.Join(doctest.Root(t), dir), func(path string, _ fs.DirEntry, err error) error {
			if err != nil || !strings.HasSuffix(path, ".go") || strings.HasSuffix(path, "_test.go") {
				return err
			}
			calls, missing := logCalls(t, path, nil)
			total += calls
			for _, at := range missing {
				t.Errorf("%v: log call without an event id; define one in internal/logevent and pass its Attr()", at)
			}
			return nil
		})
		if err != nil {
			t.Fatal(err)
		}
	}
	if total < len(All())/2 {
		t.Errorf("found only %d log calls for %d events: the scan no longer recognizes them", total, len(All()))
	}
}
