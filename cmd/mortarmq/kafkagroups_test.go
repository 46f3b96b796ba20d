package main

import (
	"net/http"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/cmd/internal/exit"
	"github.com/mortarmq/mortarmq/cmd/mortarmq/internal/admin"
	"github.com/mortarmq/mortarmq/internal/stat"
)

func TestKafkaGroup_AnUnknownLagIsAnIncompleteResult(t *testing.T) {
	const unreachable = `"unreachable":[{"replica_group":"g2","error":"silent"}]`
	node := adminServing(t, func(r *http.Request) string {
		if r.URL.Path == "/groups" {
			return `[{"group":"k","topic":"t","lag":2,"state":"kafka:empty",` + unreachable + `}]`
		}
		return `{"kafka_groups":[{"group":"k","state":"empty","topics":[{"topic":"t",` + unreachable + `,"partitions":[
			{"partition":0,"committed":5,"end":7,"lag":2},{"partition":1,"committed":10,"end":-1}]}]}]}`
	})
	const partitions, listed = "t\t0\t5\t7\t2\t\t\nt\t1\t10\t-1\t-1\t\t\n", "k\tt\t2\tkafka:empty\n"
	for args, stdout := range map[string]string{
		"describe k": partitions, "describe k --kafka": partitions, "list": listed, "list --total-lag": listed,
	} {
		r := mortarmq(t, "", strings.Fields("groups "+args+" --admin "+node)...)
		r.want(t, exit.Unreachable, stdout)
		if !strings.Contains(r.stderr, `replica group "g2" is unreachable`) ||
			(stdout == partitions && !strings.Contains(r.stderr, "total lag unknown (at least 2)")) {
			t.Errorf("%s: %s", args, r.stderr)
		}
	}
}

func TestKafkaGroup_NeedsOnlyTheReplicaGroupsThatItReads(t *testing.T) {
	s := admin.Report{KafkaGroups: []stat.KafkaGroup{{
		Topics: []stat.KafkaTopic{{Partitions: []stat.KafkaPartition{{}, {ReplicaGroup: "g2"}}}},
	}}}
	s.Unreachable = []stat.Unreachable{{ReplicaGroup: "g2"}, {ReplicaGroup: "g3"}}
	if got := s.KafkaUnreachable(); len(got) != 1 || got[0].ReplicaGroup != "g2" {
		t.Errorf("got %v", got)
	}
}
