package main

import (
	"encoding/json"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/cmd/internal/exit"
	"github.com/mortarmq/mortarmq/cmd/mortarctl/internal/control"
)

// clearEnvironment removes the variables that give flags their defaults.
func clearEnvironment(t *testing.T) {
	for _, v := range os.Environ() {
		if name, _, _ := strings.Cut(v, "="); strings.HasPrefix(name, "MORTAR_") || strings.HasPrefix(name, "MORTARCTL_") {
			t.Setenv(name, "")
		}
	}
}

func TestRun_ExplainsBadInput(t *testing.T) {
	clearEnvironment(t)
	silent, err := net.Listen("tcp", "127.0.0.1:0") // stands for an etcd that never answers
	if err != nil {
		t.Fatal(err)
	}
	defer silent.Close()
	places := strings.NewReplacer("ETCD", silent.Addr().String(), "MISSING", filepath.Join(t.TempDir(), "missing"))
	for _, c := range []struct {
		args, want string
		code       int
	}{
		{"status", "--etcd or MORTARCTL_ETCD", exit.Usage},
		{"topic list", "did you mean topics", exit.Usage},
		{"topics create", "NAME is missing", exit.Usage},
		{"topics create a*", "a*", exit.Usage},
		{"topics create t --partitions 70000", "use 1 to 65534", exit.Usage},
		{"topics create t --partitions many", "a whole number", exit.Usage},
		{"topics create t --groups=", "--groups is empty", exit.Usage},
		{"topics create t --groups a --spread 2", "[spread groups]", exit.Usage},
		{`topics create t --settings {"retention":1}`, "--settings", exit.Usage},
		{"groups add g", `"server"`, exit.Usage},
		{"groups add g/1 --server ETCD --etcd ETCD", "replica group name", exit.Usage},
		{"run --etcd ETCD --token-file MISSING", "--token-file", exit.Usage},
		{"run --etcd ETCD --log-format yaml", "use text or json", exit.Usage},
		{"run --etcd ETCD --etcd-user u", "must be used together", exit.Usage},
		{"run --etcd ETCD --etcd-tls-cert MISSING", "must be used together", exit.Usage},
		{"run --etcd http://ETCD --etcd-tls", "although TLS is on", exit.Usage},
		{"topics list --etcd ETCD --timeout 50ms", "keep working without etcd", exit.Unreachable},
	} {
		var stdout, stderr strings.Builder
		code := run(t.Context(), strings.Fields(places.Replace(c.args)), &stdout, &stderr)
		if code != c.code || !strings.Contains(stderr.String(), c.want) || stdout.Len() > 0 {
			t.Errorf("%s: exit code %d, %s%s", c.args, code, &stdout, &stderr)
		}
	}
}

func TestRun_TheControllerReportsAFailedStartAsJSON(t *testing.T) {
	clearEnvironment(t)
	for _, c := range []struct {
		args, variable string
		json           bool
	}{
		{"run --log-format json", "", true},
		{"run --etdc x --log-format json", "", true},
		{"run", "json", true},
		{"run --log-format text", "json", false},
		{"status", "json", false},
	} {
		t.Setenv(logFormatVariable, c.variable)
		var stdout, stderr strings.Builder
		code := run(t.Context(), strings.Fields(c.args), &stdout, &stderr)
		var record struct{ Event, Error string }
		err := json.Unmarshal([]byte(stderr.String()), &record)
		isRecord := err == nil && record.Event == "log.fatal_error" && strings.Contains(record.Error, "--et")
		if code != exit.Usage || isRecord != c.json {
			t.Errorf("%s: exit code %d, %s", c.args, code, &stderr)
		}
	}
}

func TestPrintRows_InEachForm(t *testing.T) {
	rows := []topicRow{{Name: "t", State: "active", Partitions: 5, KeyPartitions: 2, Shares: shareList{{"a", 0, 2}, {"b", 2, 3}}, Failure: "x\x1b\ny"}}
	for want, a := range map[string]*app{
		"t\tactive\t5\t2\ta:2,b:3\t-\tx\x1b y\n": {},
		"NAME  STATE   PARTITIONS  KEY PARTITIONS  SHARES   UNAVAILABLE  FAILURE\n" +
			"t     active           5               2  a:2,b:3            -  x\\x1b\\ny\n": {terminal: true},
		`[{"name":"t","state":"active","partitions":5,"key_partitions":2,"shares":[{"group":"a","first_partition":0,"partitions":2},` +
			`{"group":"b","first_partition":2,"partitions":3}],"unavailable":[],"failure":"x\u001b\ny"}]` + "\n": {json: true},
	} {
		var out strings.Builder
		a.stdout = &out
		if err := printRows(a, rows, ""); err != nil || out.String() != want {
			t.Errorf("%v, got\n%swant\n%s", err, &out, want)
		}
	}
}

func TestProblems_NameWhatToDo(t *testing.T) {
	r := &control.Registry{Groups: map[string]control.Group{"a": {Health: control.Down, Problems: []string{"no leader"}}, "b": {Health: control.Up}}}
	want := `no controller is running; start 'mortarctl run'|replica group "a" is down: no leader`
	if got := strings.Join(problemsOf(r, nil), "|"); got != want {
		t.Errorf("got %s", got)
	}
}

func TestOpenSecret_DropsTheLineEndingOfAVariable(t *testing.T) {
	t.Setenv("MORTAR_TOKEN", "a token\n")
	token, err := openSecret("token-file", "", "MORTAR_TOKEN", nil)
	if err != nil {
		t.Fatal(err)
	}
	if got := token(); got != "a token" {
		t.Errorf("got %q", got)
	}
}
