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
	const kafka = `{"group":"k","topic":"t","lag":8000,"lag_ms":90400,"state":"kafka:empty"}`
	for _, c := range []struct {
		native, terminal string
		code             int
		total            string
	}{
		{`"lag":1002,"total_lag":8000`, "8000", exit.OK, "k\tt\t8000\tkafka:empty\nn\tt\t8000\tempty\n"},
		{`"lag":1002`, ">=1002", exit.Refused, ""}, // from 0.4.0
	} {
		node := adminServing(t, func(*http.Request) string {
			return `[` + kafka + `,{"group":"n","topic":"t","state":"empty",` + c.native + `}]`
		})
		args := []string{"groups", "list", "--admin", node}
		shown := onTerminal(t, func(terminal *os.File) { run(t.Context(), args, nil, terminal, io.Discard) })
		want := "GROUP TOPIC TOTAL LAG TIME LAG STATE TYPE HELD BY k t 8000 1m30s kafka:empty - - n t " +
			c.terminal + " - empty"
		if !strings.Contains(strings.Join(strings.Fields(shown), " "), want) {
			t.Errorf("on a terminal: got\n%s\nwant %s", shown, want)
		}
		mortarmq(t, "", args...).want(t, exit.OK, "k\tt\t8000\tkafka:empty\nn\tt\t1002\tempty\n")
		mortarmq(t, "", append(args, "--total-lag")...).want(t, c.code, c.total)
	}
}
