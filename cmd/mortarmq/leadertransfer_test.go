package main

import (
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/cmd/internal/exit"
)

func TestLeaderTransfer_NeedsANodeID(t *testing.T) {
	for _, node := range []string{"mq1.example", "1.5", "65535", ""} {
		if r := mortarmq(t, "", "leader", "transfer", node); r.code != exit.Usage || !strings.Contains(r.stderr, "give a node_id") {
			t.Errorf("%q: exit code %d, %s", node, r.code, r.stderr)
		}
	}
}
