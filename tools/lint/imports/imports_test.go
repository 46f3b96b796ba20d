// Package imports holds the test of the module's import rules: where a thing lives tells what it may do.
package imports

import (
	"encoding/json"
	"errors"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"io"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

const module = "github.com/mortarmq/mortarmq/"

// kafkaClients are the only packages of the product that use a Kafka client.
const kafkaClients = "cmd/mortarmq/internal/benchtarget cmd/mortarmq/internal/kafkaimport " +
	"cmd/mortarmq/internal/kafkalogin"

type pkg struct {
	ImportPath string
	Name       string
	Imports    []string
	Dir        string
	GoFiles    []string
}

// layers lists, for each layer, the others that its packages may import. The lower ones come first. A layer is a
// top-level folder, except for clientkit and gateway.
var layers = map[string]string{
	"protocol":  "",
	"internal":  "protocol",
	"client":    "protocol internal",
	"clientkit": "protocol internal client",
	"ring":      "protocol internal",
	"wal":       "protocol internal ring",
	"engine":    "protocol internal ring wal",
	"net":       "protocol internal ring wal engine",
	"gateway":   "protocol internal ring wal engine net client clientkit",
	"cmd":       "protocol internal ring wal engine net gateway client clientkit",
	"tests":     "protocol internal ring wal engine net client clientkit",
	"bench":     "protocol internal ring wal engine net client tests",
	"tools":     "",
}

// allowed narrows that for the packages that it names: besides protocol and internal/, they may import only these.
// Every package under ring, wal, engine and net must be listed.
var allowed = map[string]string{
	"ring": "",

	"wal/internal/prefetch": "",
	"wal/internal/format":   "ring wal/internal/prefetch",
	"wal/internal/diskio":   "ring wal/internal/format",
	"wal/internal/waltest":  "ring wal/internal/format",
	"wal/internal/journal":  "ring wal/internal/prefetch wal/internal/format wal/internal/diskio",
	"wal/inspect":           "ring wal/internal/format wal/internal/journal",
	"wal/image":             "ring wal/internal/format wal/internal/diskio wal/internal/journal",
	"wal":                   "ring wal/internal/format wal/internal/diskio wal/internal/journal",
	"wal/simdisk":           "ring wal",

	"engine/internal/feed":       "wal engine/coord/metadata",
	"engine/internal/mpsc":       "",
	"engine/coord/group":         "",
	"engine/delivery/ledger":     "",
	"engine/cluster/replica":     "",
	"engine/shard/incarnation":   "",
	"engine/shard/fairqueue":     "",
	"engine/delivery/topicqueue": "",
	"engine/cluster/peerwire":    "engine/cluster/replica",
	"engine/coord/metadata":      "engine/shard/incarnation",
	"engine/shard/dedupsnap":     "engine/shard/incarnation",
	"engine/delivery/logread":    "wal engine/delivery/topicqueue",
	"engine/shard/producer":      "wal engine/shard/dedupsnap",
	"engine/internal/runloop":    "ring wal",
	"engine/port": "ring wal engine/delivery/ledger engine/coord/metadata engine/cluster/replica engine/cluster/peerwire " +
		"engine/delivery/logread engine/shard/producer",
	"engine/delivery/compact": "wal engine/delivery/ledger engine/delivery/logread engine/port",
	"engine/txn":              "wal engine/delivery/ledger engine/port",
	"engine/delivery/dlq":     "wal engine/delivery/ledger engine/delivery/logread engine/port",
	"engine/delivery/jobs":    "wal engine/delivery/ledger engine/delivery/logread engine/port",
	"engine/delivery/timerstore": "wal engine/delivery/ledger engine/coord/metadata engine/delivery/compact " +
		"engine/delivery/logread engine/port",
	"engine/shard/trim":   "wal engine/delivery/ledger",
	"engine/txn/txnrange": "wal wal/image engine/delivery/ledger engine/port engine/shard/producer",
	"engine/delivery": "ring wal engine/internal/mpsc engine/delivery/ledger engine/coord/metadata " +
		"engine/delivery/logread engine/port engine/txn engine/txn/txnrange " +
		"engine/delivery/topicqueue " +
		"engine/delivery/compact engine/delivery/dlq engine/delivery/jobs engine/delivery/timerstore",
	"engine/shard": "ring wal engine/internal/mpsc engine/cluster/replica engine/cluster/peerwire engine/shard/dedupsnap " +
		"engine/shard/incarnation engine/shard/producer engine/internal/runloop engine/port " +
		"engine/shard/fairqueue engine/internal/feed",
	"engine/coord": "wal engine/internal/mpsc engine/coord/group engine/delivery/ledger engine/coord/metadata engine/shard/incarnation " +
		"engine/shard/trim engine/delivery/compact engine/port engine/txn engine/delivery",
	"engine/shard/split": "wal wal/image engine/coord engine/shard/dedupsnap engine/delivery/ledger engine/coord/metadata engine/port " +
		"engine/delivery/compact engine/delivery engine/delivery/timerstore engine/shard/trim " +
		"engine/txn engine/txn/txnrange",
	"engine": "ring wal wal/image wal/inspect engine/cluster/replica engine/coord engine/delivery engine/delivery/jobs " +
		"engine/delivery/logread engine/internal/runloop engine/port engine/shard engine/shard/dedupsnap " +
		"engine/shard/producer engine/shard/split engine/txn/txnrange engine/internal/feed",
	"engine/cluster": "ring wal engine engine/cluster/peerwire engine/cluster/replica engine/coord engine/delivery " +
		"engine/internal/mpsc engine/internal/runloop engine/port engine/shard engine/shard/incarnation",
	"engine/internal/enginetest": "ring wal engine engine/coord engine/port engine/deadletter engine/shard",

	"net/internal/portpause":        "",
	"net/internal/workqueue":        "",
	"net/peer":                      "engine/cluster/peerwire engine/cluster/replica",
	"net/native":                    "engine/coord engine/port net/native/internal/sendring",
	"net/native/internal/sendring":  "",
	"net/admin":                     "engine engine/coord engine/port",
	"net/kafka/internal/membership": "",
	"net/kafka/internal/record":     "wal",
	"net/kafka/internal/api":        "engine engine/port",
	"net/kafka/internal/groups": "engine engine/coord engine/port net/kafka/internal/api net/kafka/internal/membership " +
		"net/kafka/internal/reconcile",
	"net/kafka/internal/reconcile": "",
	"net/kafka/internal/lag":       "engine/port",
	"net/kafka/internal/homelink":  "engine engine/coord engine/port net/kafka/internal/api",
	"net/kafka/internal/share": "engine engine/coord engine/port engine/coord/metadata net/kafka/internal/api " +
		"net/kafka/internal/groups net/kafka/internal/record net/internal/workqueue",
	"net/kafka": "engine engine/coord engine/port engine/coord/metadata net/kafka/internal/api net/kafka/internal/groups " +
		"net/kafka/internal/record net/kafka/internal/share net/kafka/internal/transactions " +
		"net/kafka/internal/homelink net/kafka/internal/lag net/internal/portpause net/internal/workqueue",
	"net/kafka/internal/transactions": "engine/port net/kafka/internal/api net/kafka/internal/groups",

	"cmd/internal/cgroup":            "",
	"cmd/internal/cli":               "cmd/internal/exit",
	"cmd/mortarctl/internal/control": "client internal/clientkit/spread",
	"cmd/mortard/internal/host":      "cmd/mortard/internal/config",
	"cmd/mortard/internal/health": "engine engine/cluster engine/coord engine/cluster/replica net/admin net/peer " +
		"cmd/internal/logqueue cmd/mortard/internal/config",
	"cmd/mortarmq/internal/contexts": "client",
	"cmd/mortarmq/internal/doctor":   "cmd/internal/cgroup cmd/internal/cli cmd/internal/memlimit",
	"cmd/mortarmq/internal/restore": "wal wal/image wal/inspect engine engine/delivery/ledger engine/coord/metadata " +
		"engine/cluster/replica engine/shard/dedupsnap engine/shard/producer",
}

// pure packages do no I/O, start no goroutines and read no clock.
var pure = []string{
	"protocol", "engine/coord/group", "engine/delivery/ledger", "engine/coord/metadata", "engine/deadletter", "engine/shard/dedupsnap",
	"engine/cluster/replica", "engine/cluster/peerwire", "net/kafka/internal/membership", "internal/kafkatxn",
	"net/kafka/internal/reconcile", "engine/shard/fairqueue", "engine/delivery/topicqueue",
}

var impure = []string{
	"os", "net", "sync", "sync/atomic", "syscall", "log", "log/slog", "math/rand", "context", "io/fs",
	"golang.org/x/sys/unix",
}

// goList returns the output of go list, which runs with the additional environment variables env.
func goList(t *testing.T, env []string, args ...string) []byte {
	t.Helper()
	cmd := exec.Command("go", append([]string{"list"}, args...)...)
	cmd.Env, cmd.Stderr = append(os.Environ(), env...), t.Output()
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("go list: %v", err)
	}
	return out
}

func list(t *testing.T) []pkg {
	t.Helper()
	out := goList(t, nil, "-json=ImportPath,Name,Imports,Dir,GoFiles", module+"...")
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
		// Go repeats a test if a directory that it listed has changed, but does not see what go list reads. A new package
		// appears in the parent.
		_, _ = os.ReadDir(p.Dir)
		_, _ = os.ReadDir(filepath.Dir(p.Dir))
		all = append(all, p)
	}
}

// layer returns a package's layer. clientkit is client/admin and what that shares with the programs, which Go's
// visibility rule keeps under internal/. The dead-letter format counts as protocol, because clients decode it.
func layer(path string) string {
	if path == "engine/deadletter" {
		return "protocol"
	}
	if path == "client/admin" || strings.HasPrefix(path, "internal/clientkit/") {
		return "clientkit"
	}
	// The gateways work through the Go client, which the other ports may not use.
	if strings.HasPrefix(path+"/", "net/gateway/") {
		return "gateway"
	}
	top, _, _ := strings.Cut(path, "/")
	return top
}

func among(words, word string) bool { return slices.Contains(strings.Fields(words), word) }

// forbids returns why a package of this module may not import another, or "".
func forbids(name, dep string) string {
	from, to := layer(name), layer(dep)
	may, narrowed := allowed[name]
	switch {
	case from != to && !among(layers[from], to):
		return fmt.Sprintf("%s/ may import only itself and [%s]", from, layers[from])
	case strings.HasPrefix(name, "tests/faults/sim") && among("net client clientkit", to):
		return "the simulator runs the engine without ports and clients"
	case from == "bench" && to == "tests" && !strings.HasPrefix(dep, "tests/harness"):
		return "of tests/, benchmarks may use only the harness"
	case narrowed && to != "protocol" && to != "internal" && !among(may, dep):
		return fmt.Sprintf("it may import only protocol, internal/ and [%s]", may)
	}
	return ""
}

func TestImports_PointDown(t *testing.T) {
	all := list(t)
	if len(all) < 10 {
		t.Fatalf("go list found %d packages", len(all))
	}
	missing := maps.Clone(allowed)
	for _, p := range all {
		name := strings.TrimPrefix(p.ImportPath, module)
		delete(missing, name)
		if _, ok := layers[layer(name)]; !ok {
			t.Errorf("%s is in a new top-level folder: add it to layers", name)
		}
		if _, ok := allowed[name]; !ok && among("ring wal engine net", layer(name)) {
			t.Errorf("%s is new: list what it may import in allowed", name)
		}
		for _, i := range p.Imports {
			kafkaClient := strings.HasPrefix(i, "github.com/twmb/franz-go/") && !strings.HasSuffix(i, "/kmsg")
			mayUse := layer(name) == "bench" || strings.HasPrefix(name, "tests/faults/history") ||
				name == "tests/harness/epochs" || among(kafkaClients, name)
			if kafkaClient && !mayUse {
				t.Errorf("%s imports %s: only bench, the history test, its probe and kafkaClients may use a Kafka client",
					name, i)
			}
			if dep, ours := strings.CutPrefix(i, module); ours && forbids(name, dep) != "" {
				t.Errorf("%s imports %s, but %s", name, dep, forbids(name, dep))
			}
		}
	}
	for name := range missing {
		t.Errorf("allowed lists %s, which does not exist", name)
	}
}

func TestImports_RulesRefuseUpwardImports(t *testing.T) {
	for _, c := range [][2]string{
		{"protocol", "internal/batch"},
		{"internal/stat", "client"},
		{"internal/new", "engine/coord/metadata"},
		{"client/internal/link", "wal"},
		{"wal", "engine/delivery/ledger"},
		{"engine", "net/peer"},
		{"engine", "engine/cluster"},
		{"engine/port", "engine/delivery"},
		{"engine/txn", "engine/delivery"},
		{"engine/delivery/jobs", "engine/delivery"},
		{"engine/delivery/timerstore", "engine/delivery"},
		{"engine/delivery/dlq", "engine/delivery"},
		{"engine/shard", "engine/coord"},
		{"net/admin", "internal/clientkit/spread"},
		{"net/kafka", "net/gateway"},
		{"client", "internal/clientkit/dlq"},
		{"internal/clientkit/dlq", "engine/coord/metadata"},
		{"client/admin", "engine/coord"},
		{"cmd/mortard", "tests/harness"},
		{"tests/cluster", "bench"},
		{"bench", "tests/cluster"},
	} {
		if forbids(c[0], c[1]) == "" {
			t.Errorf("%s may import %s", c[0], c[1])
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
