package style

import (
	"go/ast"
	"go/token"
	"testing"
)

func checkMixedOperators(file *ast.File) (found []finding) {
	for n := range ast.Preorder(file) {
		if or, ok := n.(*ast.BinaryExpr); ok && or.Op == token.LOR && (isBareAnd(or.X) || isBareAnd(or.Y)) {
			found = append(found, finding{or.OpPos, "&& is mixed with ||: add parentheses"})
		}
	}
	return found
}

func isBareAnd(e ast.Expr) bool {
	binary, ok := e.(*ast.BinaryExpr)
	return ok && binary.Op == token.LAND
}

func TestMixedOperators_PlantedFaultsAreFound(t *testing.T) {
	for body, want := range map[string]int{
		"_ = a && b || c":   1,
		"f(a || b && c)":    1,
		"_ = (a && b) || c": 0,
		"_ = a && (b || c)": 0,
		"_ = a || b || c":   0,
	} {
		wantProblems(t, "engine/a.go", body, want)
	}
}
