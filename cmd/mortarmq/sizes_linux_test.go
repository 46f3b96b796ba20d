package main

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/cmd/internal/exit"
)

// adminServing returns the address of an admin port that responds to every request with body's result.
func adminServing(t *testing.T, body func(*http.Request) string) string {
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { fmt.Fprint(w, body(r)) }))
	t.Cleanup(s.Close)
	return s.Listener.Addr().String()
}

func TestSizesAndNames_AppearOnATerminalAndInJSONButNotInPipes(t *testing.T) {
	const (
		a      = `"name":"a","partitions":1,"state":"active","created_epoch":1`
		b      = `"name":"b","partitions":2,"state":"active","created_epoch":1`
		sized  = `[{` + a + `,"messages":0,"disk_bytes":0},{` + b + `,"messages":7,"disk_bytes":3145728}]`
		member = `"member":41,"assignment_epoch":1,"ownership_epoch":2,"lag":3,"client":"billing\u001b@web","user":"ann"`
	)
	for _, c := range []struct{ command, response, terminal, piped, json string }{
		{"topics list", sized, "CREATED EPOCH MESSAGES SIZE a 1 active 1 0 0 B b 2 active 1 7 3.0 MiB",
			"a\t1\tactive\t1\nb\t2\tactive\t1\n", sized},
		{"topics list --sort size", sized, "SIZE b 2", "b\t2\tactive\t1\na\t1\tactive\t1\n", `[{"name":"b"`},
		{"topics describe b", `{"topics":[{` + b + `,"messages":7,"disk_bytes":2048}]}`, "messages 7 size 2.0 KiB",
			"name\tb\nid\t0\nstate\tactive\npartitions\t2\ndurability\t\ncreated_epoch\t1\n",
			`"messages":7,"disk_bytes":2048}`},
		{"groups describe g", `{"groups":[{"group":"g","topic":"a","members":[{` + member + `,"addr":"h:1"}]}]}`,
			`CLIENT USER ADDR 41 1 2 3 billing\x1b@web ann h:1`, "41\t1\t2\t3\n", member},
		{"groups describe k", `{"kafka_groups":[{"group":"k","members":[{"id":"m","client_id":"app","host":"h",` +
			`"user":"ann"}],"topics":[{"topic":"a","partitions":[{"member":"m"}]}]}]}`,
			"CLIENT USER a 0 0 0 0 - m h app ann", "a\t0\t0\t0\t0\tm\th\n", `"client":"app","user":"ann"`},
	} {
		node := adminServing(t, func(*http.Request) string { return c.response })
		args := append(strings.Fields(c.command), "--admin", node)
		mortarmq(t, "", args...).want(t, exit.OK, c.piped)
		if got := mortarmq(t, "", append(args, "--json")...).stdout; !strings.Contains(got, c.json) {
			t.Errorf("%s --json: got %s, want %s", c.command, got, c.json)
		}
		shown := onTerminal(t, func(terminal *os.File) { run(t.Context(), args, nil, terminal, io.Discard) })
		if !strings.Contains(strings.Join(strings.Fields(shown), " "), c.terminal) {
			t.Errorf("%s on a terminal: got\n%s\nwant %s", c.command, shown, c.terminal)
		}
	}
	mortarmq(t, "", "topics", "list", "--sort", "age").want(t, exit.Usage, "")
}

func TestConnections_ListsAllPagesAndOutlastsAnUnreachableNode(t *testing.T) {
	const total = 1001
	node := adminServing(t, func(r *http.Request) string {
		offset, _ := strconv.Atoi(r.FormValue("offset"))
		limit, _ := strconv.Atoi(r.FormValue("limit"))
		var rows []string
		for i := offset; i < min(offset+limit, total); i++ {
			name := r.FormValue("contains") + strconv.Itoa(i)
			rows = append(rows, `{"client":"`+name+`","user":"ann","transport":"tcp"}`)
		}
		return `{"connections":[` + strings.Join(rows, ",") + `]}`
	})
	starting := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		http.Error(w, `{"status":503,"detail":"starting"}`, http.StatusServiceUnavailable)
	}))
	defer starting.Close()
	r := mortarmq(t, "", "connections", "app", "--admin", starting.Listener.Addr().String()+","+node)
	last := regexp.MustCompile(regexp.QuoteMeta(node) + "\tapp1000\tann\t\ttcp\t0\t0\t0\n$")
	if r.code != exit.Unreachable || strings.Count(r.stdout, "\n") != total || !last.MatchString(r.stdout) ||
		!strings.Contains(r.stderr, "Unavailable: starting") {
		t.Errorf("exit code %d, %d lines, %s", r.code, strings.Count(r.stdout, "\n"), r.stderr)
	}
}
