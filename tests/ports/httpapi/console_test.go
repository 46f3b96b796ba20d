package httpapi

import (
	"os"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/net/admin"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

func TestConsole_ExplainsEveryMemoryBudget(t *testing.T) {
	t.Parallel()
	const file = "net/gateway/console/static/js/budgets.js"
	explanations, err := os.ReadFile("../../../" + file)
	check(t, err)
	f := site.Start(t, site.Options{Nodes: 3, Kafka: true, RocketMQ: true, WebSocket: true})
	var memory admin.Memory
	check(t, f.Node(f.Leader()).FetchJSON("/api/v1/memory", &memory))
	if len(memory.Budgets) == 0 {
		t.Fatal("the leader reports no budgets")
	}
	for _, b := range memory.Budgets {
		name := strings.TrimRight(b.Name, "_0123456789") // without a shard's number
		if !strings.Contains(string(explanations), "\n  "+name+`: "`) {
			t.Errorf("%s does not explain the budget %s", file, name)
		}
	}
}
