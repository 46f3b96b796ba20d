package stat

import (
	"os"
	"regexp"
	"testing"

	"github.com/mortarmq/mortarmq/internal/testkit/doctest"
)

func TestReferenceCauses(t *testing.T) {
	const path = "docs/reference/monitoring.md"
	page, err := os.ReadFile(doctest.Root(t) + "/" + path)
	if err != nil {
		t.Fatal(err)
	}
	quoted := regexp.MustCompile(`'(mortarmq [a-z ]+)'|(--[a-z-]+|iostat -x 1|read_committed)`)
	table := doctest.Header("Stall", "Wait", "Cause", "Remedy")
	for _, c := range Causes {
		stall := "none"
		if c.Stall != "" {
			stall = "`" + string(c.Stall) + "`"
		}
		table += quoted.ReplaceAllString(doctest.Row(stall, "`"+string(c.Wait)+"`", c.Detail, c.Remedy), "`$1$2`")
	}
	stored := regexp.MustCompile(`\| Stall \| Wait \|.*\n(\|.*\n)+`)
	if !stored.Match(page) {
		t.Fatalf("%s has no table of causes", path)
	}
	doctest.Check(t, path, stored.ReplaceAllLiteralString(string(page), table))
}

func TestFindCause_NeedsBothNamesOnlyWhereCausesShareOne(t *testing.T) {
	for _, c := range Causes {
		if got := FindCause(c.Stall, c.Wait); got != c {
			t.Errorf("got %+v for %+v", got, c)
		}
	}
	if FindCause("", "order") != CauseOrder || FindCause("in_flight", "") != CauseUnacknowledged {
		t.Error("a name from an earlier release does not give the general cause")
	}
	if c := FindCause("novel", ""); c != nil {
		t.Errorf("got %+v", c)
	}
}

func TestStall_ABlockedPartitionComesBeforeALateOne(t *testing.T) {
	late, blocked := Stall{Reason: "no_credit", Late: true, Messages: 5}, Stall{Reason: "in_flight", Messages: 1}
	for _, pair := range [][2]Stall{{late, blocked}, {blocked, late}} {
		pair[0].Add(pair[1])
		if pair[0] != blocked {
			t.Errorf("got %+v", pair[0])
		}
	}
}

func TestKafkaGroup_NamesItsCause(t *testing.T) {
	const recent, old = 60_000, 66_000
	members := []KafkaMember{{ID: "m"}}
	stable := KafkaGroup{State: "stable", ProtocolType: "consumer", Members: members}
	eager := KafkaGroup{State: "rebalancing", ProtocolType: "consumer", Protocol: "range", Members: members}
	incremental := KafkaGroup{State: "rebalancing", Type: TypeConsumer, Protocol: "range", Members: members}
	for name, c := range map[string]struct {
		group         KafkaGroup
		owner         string
		lagMs         int64
		cause         *Cause
		stalled, late bool
	}{
		"between commits":           {stable, "m", recent, CauseConsumers, false, false},
		"hangs or is slow":          {stable, "m", old, CauseConsumers, true, true},
		"gone":                      {KafkaGroup{State: "empty", ProtocolType: "consumer"}, "", 1, CauseNoMembers, true, false},
		"has just left the topic":   {stable, "", recent, CauseNoMembers, false, false},
		"has left the topic":        {stable, "", old, CauseNoMembers, true, true},
		"self-assigned":             {KafkaGroup{State: "empty"}, "", recent, CauseConsumers, false, false},
		"self-assigned and stopped": {KafkaGroup{State: "empty"}, "", old, CauseConsumers, true, true},
		"an eager rebalance":        {eager, "m", 1, CauseRebalancing, true, false},
		"a partition that stays":    {incremental, "m", 1, CauseConsumers, false, false},
		"a partition that moves":    {incremental, "", 1, CauseRebalancing, true, false},
	} {
		topic := &KafkaTopic{Partitions: []KafkaPartition{{Lag: 3, LagMs: &c.lagMs, Member: c.owner}}}
		if got, _ := c.group.CauseIn(topic); got != c.cause {
			t.Errorf("%s: got %+v", name, got)
		}
		want := Stall{
			Reason: c.cause.Stall, Wait: c.cause.Wait, Late: c.late, Detail: c.cause.Detail, Remedy: c.cause.Remedy,
			Messages: 3, Partitions: 1,
		}
		if got := c.group.StallIn(topic); (got != nil) != c.stalled || (got != nil && *got != want) {
			t.Errorf("%s: got %+v", name, got)
		}
	}
}
