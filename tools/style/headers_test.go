package style

import (
	"go/ast"
	"slices"
	"testing"
)

func checkIfHeaders(file *ast.File) (found []finding) {
	for n := range ast.Preorder(file) {
		statement, ok := n.(*ast.IfStmt)
		switch {
		case !ok:
		case assignsField(statement.Init):
			found = append(found, finding{n.Pos(), "an if header changes a field: write two statements"})
		case isBareCall(statement.Init):
			found = append(found, finding{n.Pos(), "an if header hides a call: write two statements"})
		}
	}
	return found
}

func isBareCall(s ast.Stmt) bool {
	statement, ok := s.(*ast.ExprStmt)
	if !ok {
		return false
	}
	_, ok = statement.X.(*ast.CallExpr)
	return ok
}

func assignsField(s ast.Stmt) bool {
	switch s := s.(type) {
	case *ast.AssignStmt:
		return slices.ContainsFunc(s.Lhs, isField)
	case *ast.IncDecStmt:
		return isField(s.X)
	}
	return false
}

// isField reports whether e is a field, an element of one, or what one points to.
func isField(e ast.Expr) bool {
	switch e := ast.Unparen(e).(type) {
	case *ast.SelectorExpr:
		return true
	case *ast.IndexExpr:
		return isField(e.X)
	case *ast.StarExpr:
		return isField(e.X)
	}
	return false
}

func TestIfHeaders_PlantedFaultsAreFound(t *testing.T) {
	for body, want := range map[string]int{
		"if a.b = false; ok {}":           1,
		"if err, a.b = f(); ok {}":        1,
		"if a.b += 2; ok {}":              1,
		"if a.b++; ok {}":                 1,
		"if a.b[i]--; ok {}":              1,
		"if (*a.b) = 1; ok {}":            1,
		"if ok {} else if a.b = 1; ok {}": 1,
		"go func() { if a.b++; ok {} }()": 1,
		"if x := a.b; ok { a.b = x }":     0,
		"if x[a.b] = 1; ok {}":            0,
		"if a.f(); ok {}":                 1,
		"if err := f(); ok {}":            0,
		"if f() {}":                       0,
		"if n++; ok {}":                   0,
	} {
		wantProblems(t, "engine/a.go", body, want)
	}
}
