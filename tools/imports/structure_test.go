package imports

import (
	"cmp"
	"go/ast"
	"go/doc"
	"go/parser"
	"go/token"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

const maxMethods = 150

// lowerLimits are for the types that every consumer feature would otherwise add to.
var lowerLimits = map[string]int{"engine/ledger.Cursor": 99, "client.member": 99}

func TestStructure_TypesStaySmall(t *testing.T) {
	counts := map[string]int{}
	for _, p := range list(t) {
		positions, files := token.NewFileSet(), []*ast.File{}
		for _, name := range p.GoFiles {
			file, err := parser.ParseFile(positions, filepath.Join(p.Dir, name), nil, parser.SkipObjectResolution)
			if err != nil {
				t.Fatal(err)
			}
			files = append(files, file)
		}
		// AllMethods includes those of the package's embedded types.
		declared, err := doc.NewFromFiles(positions, files, p.ImportPath, doc.AllDecls|doc.AllMethods)
		if err != nil {
			t.Fatal(err)
		}
		for _, each := range declared.Types {
			counts[strings.TrimPrefix(p.ImportPath, module)+"."+each.Name] = len(each.Methods)
		}
	}
	for name, n := range counts {
		if limit := cmp.Or(lowerLimits[name], maxMethods); n > limit {
			t.Errorf("%s has %d methods, above its limit of %d: move a job and its state to a new type", name, n, limit)
		}
	}
	for name := range lowerLimits {
		if counts[name] == 0 {
			t.Errorf("lowerLimits lists %s, which has no methods", name)
		}
	}
}

// public lists the packages that other modules can import. Their exported names can never change once released.
const public = `
	protocol client client/admin client/mortartest ring wal wal/simdisk sim net/admin net/client net/kafka net/peer
	engine engine/coord engine/deadletter engine/dedupsnap engine/group engine/ledger engine/metadata engine/mpsc
	engine/peerwire engine/replica
	bench bench/compare bench/peers
	tests/cluster tests/crash tests/groups tests/history tests/history/check
	tests/harness tests/harness/fakebroker tests/harness/jvm tests/harness/rocketclients tests/harness/spreadtest`

func TestStructure_PublicPackagesAreListed(t *testing.T) {
	for _, p := range list(t) {
		name := strings.TrimPrefix(p.ImportPath, module)
		hasCode := slices.ContainsFunc(p.GoFiles, func(file string) bool { return file != "doc.go" })
		importable := hasCode && p.Name != "main" && !slices.Contains(strings.Split(name, "/"), "internal")
		if importable && !among(public, name) {
			t.Errorf("%s is public: move it under an internal/ folder, or list it if users need it", name)
		}
	}
}
