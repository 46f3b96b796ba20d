package main

import (
	"io"
	"net/http"
	"os"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/cmd/internal/exit"
)

func TestGroupsList_ShowsTheSameLagForEveryType(t *testing.T) {
	node := adminServing(t, func(*http.Request) string {
		return `[{"group":"k","topic":"t","lag":8000,"lag_ms":90400,"state":"kafka:empty"},` +
			`{"group":"n","topic":"t","state":"empty","lag":1002,"total_lag":8000}]`
	})
	args := []string{"groups", "list", "--admin", node}
	shown := onTerminal(t, func(terminal *os.File) { run(t.Context(), args, nil, terminal, io.Discard) })
	want := "GROUP TOPIC TOTAL LAG TIME LAG STATE TYPE HELD BY k t 8000 1m30s kafka:empty - - n t 8000 - empty"
	if !strings.Contains(strings.Join(strings.Fields(shown), " "), want) {
		t.Errorf("on a terminal: got\n%s\nwant %s", shown, want)
	}
	mortarmq(t, "", args...).want(t, exit.OK, "k\tt\t8000\tkafka:empty\nn\tt\t1002\tempty\n")
	mortarmq(t, "", append(args, "--total-lag")...).want(t, exit.OK, "k\tt\t8000\tkafka:empty\nn\tt\t8000\tempty\n")
}
