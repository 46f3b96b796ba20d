package docs

import (
	"bufio"
	"fmt"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/mortarmq/mortarmq/tests/harness/site"
)

// needNamespace are the guides that run Apache's RocketMQ clients. An interop test follows them.
var needNamespace = []string{"docs/clients/java.md", "docs/clients/python.md"}

// needJQ are the guides that run jq, which only the interop tests require.
var needJQ = []string{"docs/clients/http.md"}

// goProgram are the sections of the Go guide that build and run its program.
var goProgram = []string{"create-the-queue", "publish", "a-worker", "run-it"}

// needKafkaTools are the guides whose only examples run Apache Kafka's tools. See the interop tests in tests/ports/kafka.
var needKafkaTools = []string{"docs/clients/from-kafka.md"}

// kcatProducer is the README's Kafka client. Only the interop tests require it.
const kcatProducer = "kcat -b 127.0.0.1:9092 -P -t invites"

// guideDirs hold the pages whose examples run against the broker of `make run`.
var guideDirs = []string{"docs/start", "docs/clients", "docs/features"}

func TestMain(m *testing.M) {
	if os.Getenv("BROKER_FLAG") != "" { // a child of the mortartest tests, which is given its broker
		os.Exit(m.Run())
	}
	site.Main(m)
}

func TestExamples_RunAsWritten(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("starts brokers")
	}
	pages := manual(t)

	var tour, failover []block
	for _, b := range pages["README.md"].blocks {
		if b.section == "survive-a-failover" {
			failover = append(failover, b)
		} else {
			tour = append(tour, b)
		}
	}
	t.Run("tour", func(t *testing.T) {
		t.Parallel()
		replace(t, tour, kcatProducer, "mortarmq pub invites")
		replace(t, tour, `"$(go env GOROOT)/src/"`, `"$(go env GOROOT)/src/net"`)
		s := withBroker(t)
		s.run(t, tour)
		if info, err := os.Stat(filepath.Join(s.dir, "copy.txt")); err != nil || info.Size() < 1<<20 {
			t.Errorf("the tour copied less than 1 MiB: %v", err)
		}
	})
	t.Run("failover", func(t *testing.T) {
		t.Parallel()
		s, leaderPID := withCluster(t)
		replace(t, failover, "seq 1000000", "seq 50000")
		replace(t, failover, "kill -9 LEADER_PID", "mortarmq sub payments --group started --count 1; kill -9 "+leaderPID)
		s.run(t, failover)
	})

	t.Run("scale-out", func(t *testing.T) {
		t.Parallel()
		withSpreadTopic(t).run(t, pages["docs/operating/scale-out.md"].blocks)
	})

	t.Run("go.md-with-tls", func(t *testing.T) {
		t.Parallel()
		s := withProductionBroker(t)
		s.env = append(s.env, "GOFLAGS="+withoutBuildFlags())
		exports := block{lang: "sh", code: "export BROKER_TOKEN=$MORTAR_TOKEN BROKER_CA=$MORTAR_TLS_CA\n"}
		program := inSections(t, pages["docs/clients/go.md"], goProgram...)
		replace(t, program, `"127.0.0.1:7188"`, `os.Getenv("MORTAR_SERVER")`)
		s.run(t, append([]block{exports}, program...))
	})

	// The guides share a broker, as they do for a reader.
	shared := withBroker(t)
	for name, p := range pages {
		elsewhere := slices.Contains(slices.Concat(needNamespace, needJQ, needKafkaTools), name)
		if elsewhere || !slices.Contains(guideDirs, path.Dir(name)) {
			continue
		}
		t.Run(path.Base(name), func(t *testing.T) {
			t.Parallel()
			s := &shell{dir: t.TempDir(), env: slices.Clone(shared.env), addrs: shared.addrs}
			if name == "docs/clients/go.md" {
				s.env = append(s.env, "GOFLAGS="+withoutBuildFlags(), "MORTARTEST_MORTARD="+site.Mortard())
			}
			if sample, ok := healthSamples[name]; ok {
				replace(t, p.blocks, sample.command, "until "+sample.command+" | grep -w '"+sample.good+"'; do sleep 1; done")
			}
			if slices.ContainsFunc(p.blocks, func(b block) bool { return b.lang == "js" }) {
				if _, err := exec.LookPath("npm"); err != nil {
					t.Skip("needs Node.js and npm")
				}
				s.env = append(s.env, "npm_config_cache="+t.TempDir())
			}
			s.run(t, p.blocks)
		})
	}
}

// healthSamples are the guides' commands that show the shared broker's health. The test repeats them, because another
// guide's flush of over 2 s makes health bad for a moment.
var healthSamples = map[string]struct{ command, good string }{
	"docs/clients/shell.md": {"mortarmq cluster status", "healthy"},
	"docs/features/console.md": {
		`curl -sS "http://${admin%%,*}/api/v1/cluster?node=leader" | grep -o '"healthy":[a-z]*'`, "true",
	},
}

// withoutBuildFlags returns GOFLAGS without the tag and the linker flag for io_uring, which applications must not need.
func withoutBuildFlags() string {
	return strings.Join(slices.DeleteFunc(strings.Fields(os.Getenv("GOFLAGS")), func(flag string) bool {
		return strings.HasPrefix(flag, "-tags") || strings.HasPrefix(flag, "-ldflags")
	}), " ")
}

// inSections returns copies of the blocks in some sections of a page. It fails if one of them has none.
func inSections(t *testing.T, p page, sections ...string) (blocks []block) {
	t.Helper()
	for _, section := range sections {
		found := slices.DeleteFunc(slices.Clone(p.blocks), func(b block) bool { return b.section != section })
		if len(found) == 0 {
			t.Fatalf("the section %s has no example; update this test", section)
		}
		blocks = append(blocks, found...)
	}
	return blocks
}

// replace edits the blocks in place. It fails if none contains old.
func replace(t *testing.T, blocks []block, old, with string) {
	t.Helper()
	if !slices.ContainsFunc(blocks, func(b block) bool { return strings.Contains(b.code, old) }) {
		t.Fatalf("the example no longer contains %q; update this test", old)
	}
	for i := range blocks {
		blocks[i].code = strings.ReplaceAll(blocks[i].code, old, with)
	}
}

// withBroker stands in for `make run`.
func withBroker(t *testing.T) *shell {
	t.Helper()
	s := newShell(t)
	f := site.Prepare(t, site.Options{
		Kafka: true, WebSocket: true, RocketMQ: true,
		Config: site.Config{"shards": 2}, // examples must not assume one shard
	})
	d := f.Nodes[0]
	d.DataDir = filepath.Join(s.dir, "data")
	f.Start()
	s.env = append(s.env, "MORTAR_SERVER="+d.ClientAddr, "MORTAR_ADMIN="+d.AdminAddr)
	s.addrs = map[string]string{
		"127.0.0.1:7188": d.ClientAddr, "127.0.0.1:7190": d.AdminAddr, "127.0.0.1:7192": d.WebSocketAddr,
		"127.0.0.1:9092": d.KafkaAddr, "127.0.0.1:8081": d.RocketMQAddr,
	}
	return s
}

// withSpreadTopic stands in for `mortarmq cluster dev --groups 2` and `mortarctl topics create orders --partitions 8`, without etcd.
func withSpreadTopic(t *testing.T) *shell {
	t.Helper()
	s := newShell(t)
	groups := site.Start(t, site.Options{Groups: 2}).Routes()
	if _, err := groups.Spread(t.Context(), "orders", 4, 4); err != nil {
		t.Fatal(err)
	}
	s.env = append(s.env, "MORTAR_SERVER="+groups[0].Addr(), "MORTAR_ADMIN="+groups[0].Broker.AdminAddr)
	return s
}

// withCluster stands in for `mortarmq cluster dev --port 17188`. It returns once there are a leader and two voters.
func withCluster(t *testing.T) (s *shell, leaderPID string) {
	t.Helper()
	s = newShell(t)
	cmd := exec.CommandContext(site.Context(t), site.Program(t, "mortarmq"),
		"cluster", "dev", "--port", "0", "--dir", t.TempDir(), "--mortard", site.Mortard())
	cmd.Env, cmd.Stderr = s.env, t.Output()
	cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGTERM) }
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	out, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = cmd.Wait() }) // the test's context is cancelled by now

	var states [3]string
	for lines := bufio.NewScanner(out); lines.Scan(); {
		columns := strings.Split(lines.Text(), "\t") // node, pid, client, admin, state
		node := slices.Index([]string{"0", "1", "2"}, columns[0])
		if node < 0 {
			continue
		}
		s.addrs[fmt.Sprintf("127.0.0.1:%d", 17188+10*node)] = columns[2]
		s.addrs[fmt.Sprintf("127.0.0.1:%d", 17190+10*node)] = columns[3]
		states[node] = columns[4]
		if strings.HasPrefix(states[node], "leader of epoch") {
			leaderPID = columns[1]
		}
		if all := strings.Join(states[:], "\n"); strings.Count(all, "follows node") == 2 && strings.Contains(all, "serving") {
			return s, leaderPID
		}
	}
	t.Fatalf("the cluster did not form: %q", states)
	return nil, ""
}
