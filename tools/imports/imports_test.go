// Package imports holds the test of the module's import rules: where a thing lives tells what it may do.
package imports

import (
	"encoding/json"
	"errors"
	"go/ast"
	"go/parser"
	"go/token"
	"io"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

const module = "github.com/mortarmq/mortarmq/"

type pkg struct {
	ImportPath string
	Imports    []string
	Dir        string
	GoFiles    []string
}

// allowed lists, per package, the packages of this module that it may import directly.
var allowed = map[string][]string{
	"protocol":                 {},
	"ring":                     {"internal/nocow"},
	"internal/cgroup":          {},
	"internal/doctor":          {"internal/cgroup"},
	"internal/contexts":        {"client", "internal/textio"},
	"internal/cli":             {"internal/parse"},
	"internal/control":         {"client", "protocol", "internal/spread"},
	"internal/definition":      {"protocol"},
	"internal/stat":            {"protocol"},
	"internal/spread":          {"client", "protocol", "internal/stat"},
	"internal/nocow":           {},
	"internal/mutant":          {},
	"internal/logevent":        {},
	"internal/feature":         {"protocol"},
	"internal/access":          {"protocol", "internal/textio"},
	"internal/backup":          {"protocol"},
	"internal/testca":          {},
	"wal":                      {"ring", "protocol", "internal/mutant", "wal/internal/format", "wal/internal/diskio", "wal/internal/journal", "wal/internal/inspect", "wal/internal/image"},
	"wal/internal/format":      {"protocol", "ring", "internal/mutant"},
	"wal/internal/diskio":      {"ring", "wal/internal/format"},
	"wal/internal/journal":     {"ring", "wal/internal/format", "wal/internal/diskio", "internal/mutant"},
	"wal/internal/inspect":     {"ring", "wal/internal/format", "wal/internal/journal"},
	"wal/internal/image":       {"ring", "wal/internal/format", "wal/internal/diskio", "wal/internal/journal"},
	"internal/restore":         {"wal", "engine", "engine/ledger", "engine/metadata", "engine/replica", "internal/backup"},
	"wal/internal/waltest":     {"ring", "wal/internal/format"},
	"wal/simdisk":              {"wal", "ring"},
	"engine":                   {"protocol", "ring", "wal", "engine/coord", "engine/internal/delivery", "engine/internal/producer", "engine/dedupsnap", "engine/mpsc", "engine/replica", "engine/peerwire", "internal/backup", "internal/mutant", "internal/nocow"},
	"engine/internal/logread":  {"protocol", "wal"},
	"engine/coord":             {"engine/internal/logread", "protocol", "wal", "ring", "engine/group", "engine/ledger", "engine/metadata", "engine/mpsc", "engine/internal/delivery", "internal/mutant"},
	"engine/group":             {"protocol"},
	"engine/internal/delivery": {"protocol", "wal", "ring", "engine/ledger", "engine/metadata", "engine/mpsc", "engine/deadletter", "engine/internal/logread", "internal/batch", "internal/mutant"},
	"engine/ledger":            {"protocol"},
	"engine/metadata":          {"protocol"},
	"engine/mpsc":              {},
	"engine/deadletter":        {"protocol"},
	"engine/dedupsnap":         {},
	"engine/replica":           {"protocol", "internal/mutant"},
	"engine/peerwire":          {"engine/replica"},
	"client":                   {"protocol", "internal/detached", "internal/stat"},
	"internal/detached":        {"protocol", "internal/mutant"},
	"net/client":               {"protocol", "engine/coord"},
	"net/admin":                {"protocol", "internal/kafkastat", "internal/stat", "engine/coord", "engine"},
	"engine/internal/producer": {"protocol", "wal", "engine/dedupsnap", "internal/mutant"},
	"net/peer":                 {"engine/peerwire", "engine/replica"},

	"net/kafka":                     {"protocol", "engine", "engine/coord", "engine/metadata", "internal/access", "internal/kafkastat", "net/kafka/internal/api", "net/kafka/internal/groups", "net/kafka/internal/record"},
	"net/kafka/internal/api":        {"engine", "engine/coord", "internal/access"},
	"net/kafka/internal/groups":     {"engine", "engine/coord", "internal/access", "internal/kafkastat", "net/kafka/internal/api", "net/kafka/internal/membership"},
	"net/kafka/internal/membership": {},
	"net/kafka/internal/record":     {"wal"},
}

// shared packages may be imported from any layer.
var shared = []string{"internal/access", "internal/connlimit", "internal/logevent", "internal/feature", "internal/serial", "internal/definition", "internal/batch", "internal/container", "engine/internal/incarnation"}

// pure packages do no I/O, have no goroutines, and know no time but what they are given. The Makefile's ALONE has them, too.
var pure = []string{"protocol", "engine/group", "engine/ledger", "engine/metadata", "engine/deadletter", "engine/dedupsnap", "engine/replica", "engine/peerwire", "net/kafka/internal/membership"}

var impure = []string{"os", "net", "sync", "sync/atomic", "syscall", "log", "log/slog", "math/rand", "context", "io/fs", "golang.org/x/sys/unix"}

func list(t *testing.T) []pkg {
	t.Helper()
	out, err := exec.Command("go", "list", "-json=ImportPath,Imports,Dir,GoFiles", module+"...").Output()
	if err != nil {
		t.Fatalf("go list: %v", err)
	}
	var all []pkg
	for dec := json.NewDecoder(strings.NewReader(string(out))); ; {
		var p pkg
		err := dec.Decode(&p)
		if errors.Is(err, io.EOF) {
			return all
		}
		if err != nil {
			t.Fatal(err)
		}
		all = append(all, p)
	}
}

func TestImports_PointDown(t *testing.T) {
	all := list(t)
	if len(all) < 10 {
		t.Fatalf("go list found %d packages", len(all))
	}
	for _, p := range all {
		name := strings.TrimPrefix(p.ImportPath, module)
		may, restricted := allowed[name]
		history := strings.HasPrefix(name, "tests/history")
		for _, i := range p.Imports {
			dep, ours := strings.CutPrefix(i, module)
			if strings.HasPrefix(i, "github.com/twmb/franz-go/") && !strings.HasSuffix(i, "/kmsg") && name != "bench" && !history {
				t.Errorf("%s imports %s: only bench and the history test may use a Kafka client", name, i)
			}
			if !ours {
				continue
			}
			if restricted && !slices.Contains(may, dep) && !slices.Contains(shared, dep) {
				t.Errorf("%s imports %s: allowed are %v", name, dep, may)
			}
			if strings.HasPrefix(dep, "bench") && !strings.HasPrefix(name, "bench") {
				t.Errorf("%s imports %s: nobody imports bench", name, dep)
			}
			harness := dep == "tests/harness" && strings.HasPrefix(name, "bench") // it starts and stops brokers for both
			if strings.HasPrefix(dep, "cmd/") || (strings.HasPrefix(dep, "tests/") && !strings.HasPrefix(name, "tests/") && !harness) {
				t.Errorf("%s imports %s", name, dep)
			}
		}
	}
}

func TestImports_PurePackagesStayPure(t *testing.T) {
	for _, p := range list(t) {
		name := strings.TrimPrefix(p.ImportPath, module)
		if !slices.Contains(pure, name) {
			continue
		}
		for _, i := range p.Imports {
			if slices.Contains(impure, i) {
				t.Errorf("%s imports %s: it must take I/O, time, locks and randomness from its caller", name, i)
			}
		}
		for _, file := range p.GoFiles {
			parsed, err := parser.ParseFile(token.NewFileSet(), filepath.Join(p.Dir, file), nil, parser.SkipObjectResolution)
			if err != nil {
				t.Fatal(err)
			}
			ast.Inspect(parsed, func(n ast.Node) bool {
				if _, starts := n.(*ast.GoStmt); starts {
					t.Errorf("%s/%s starts a goroutine", name, file)
				}
				return true
			})
		}
	}
}

func TestImports_NetHasNoFilesOfItsOwn(t *testing.T) {
	for _, p := range list(t) {
		if p.ImportPath == module+"net" && len(p.GoFiles) > 0 {
			t.Errorf("net has Go files %v: they would shadow the standard net", p.GoFiles)
		}
	}
}
