package cli

import (
	"context"
	"errors"
	"strings"
	"sync"
	"testing"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/internal/testkit/fixture"
	"github.com/mortarmq/mortarmq/tests/harness"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

func declarations(t *testing.T, topics string) string {
	return fixture.File(t, "topics.json", `{"topics": {`+topics+`}}`)
}

func TestApply_AddsNoPartitionsUnderTheBacklogOfAGroupThatItOrders(t *testing.T) {
	t.Parallel()
	d := start(t)
	succeed(t, d, "topics create t --partitions 1")
	succeed(t, d, "sub t --group w --exit-empty")
	succeed(t, d, "pub t first --key k")
	file := declarations(t, `"a": {}, "t": {"partitions": 4, "groups": {"w": {"shared": true, "ordered": true},
		"late": {"ordered": true, "from": "latest"}}}`)
	withNewGroup := declarations(t, `"a": {}, "t": {"partitions": 4, "groups": {"new": {"ordered": true}}}`)
	for _, args := range [][]string{{"apply", file}, {"apply", file, "--dry-run"}, {"apply", withNewGroup}} {
		out, refusal := runBoth(t, d, 4, "", args...)
		wantOutput(t, out, "")
		wantCount(t, refusal, "wait until the group has finished them", 1)
	}
	wantError(t, d, 4, "there is no topic", "topics", "describe", "a")
	wantLines(t, succeed(t, d, "groups describe w --settings"), "ordered\tfalse")
	wantOutput(t, succeed(t, d, "sub t --group w --exit-empty"), "first\n")
	succeed(t, d, "apply %s", file)
	wantLines(t, succeed(t, d, "topics describe t"), "partitions\t4")
}

func TestApply_FindsTheProducersOfATopicThatItOrdersAndGrows(t *testing.T) {
	t.Parallel()
	d := start(t)
	succeed(t, d, "topics create t --partitions 1")
	producer, err := site.Dial(t, d.ClientAddr).NewProducer(t.Context(), "t", client.ProducerOptions{})
	harness.Check(t, err)
	ctx, stop := context.WithCancel(t.Context())
	var publishing sync.WaitGroup
	defer publishing.Wait()
	defer stop()
	publishing.Go(func() {
		for ctx.Err() == nil {
			_, _ = producer.Send(ctx, client.Record{}) // the refusal below shows that some arrive
		}
	})
	file := declarations(t, `"t": {"partitions": 2, "groups": {"g": {"ordered": true, "from": "latest"}}}`)
	await.Until(t, "the dry run sees the producer", func() error {
		if _, said, _ := runAny(t, d, "", "apply", file, "--dry-run"); !strings.Contains(said, "being published to") {
			return errors.New(said)
		}
		return nil
	})
}

func TestApply_ADryRunListsTheChangesAndMakesNone(t *testing.T) {
	t.Parallel()
	d := start(t)
	const before = `"grown": {"partitions": 1}, "same": {"groups": {"g": {}, "h": {"lease": "1m"}}}, "t": {}`
	succeed(t, d, "apply %s", declarations(t, before))
	file := declarations(t, `"grown": {"partitions": 2}, "new": {"groups": {"g": {}}}, "t": {"index": true},
		"same": {"groups": {"g": {"lease": "1m"}, "h": {"lease": "1m"}}}`)
	for range 2 {
		wantOutput(t, succeed(t, d, "apply %s --dry-run", file), "would_change\tgrown\t\nwould_create\tnew\t\n"+
			"would_create\tnew\tg\nunchanged\tsame\t\nwould_change\tsame\tg\nunchanged\tsame\th\nwould_change\tt\t\n")
	}
	_, said := runBoth(t, d, 0, "", "apply", file, "--dry-run")
	wantOutput(t, said, "mortarmq: topics.grown: would grow to 2 partitions, which moves keys and cannot be undone\n"+
		"mortarmq: topics.same.groups.g: would change lease\nmortarmq: topics.t: would change index\n")
	succeed(t, d, "apply %s", file)
	wantCount(t, succeed(t, d, "apply %s --dry-run", file), "unchanged", 7)
}

func TestApply_CreatesUpdatesAndDeletesNothing(t *testing.T) {
	t.Parallel()
	d := start(t)
	apply := func(topics string) string { return run(t, d, 0, "", "apply", declarations(t, topics)) }

	const first = `"a": {}, "t": {"partitions": 2, "retention": "7d", "retention-bytes": "1GiB",
		"groups": {"w": {"shared": true, "max-attempts": 9, "tags": ["x", "y"]}, "plain": {"lease": "1m"}}}`
	wantOutput(t, apply(first), "created\ta\t\ncreated\tt\t\ncreated\tt\tplain\ncreated\tt\tw\n")
	wantOutput(t, apply(first), "applied\ta\t\napplied\tt\t\napplied\tt\tplain\napplied\tt\tw\n")
	run(t, d, 0, "", "pub", "a", "kept")

	apply(`"t": {"partitions": 3, "retention": "8d", "groups": {"w": {"shared": true, "lease": "1m"}}}`)
	wantLines(t, run(t, d, 0, "", "topics", "describe", "t"),
		"partitions\t3", "retention_ms\t691200000", "retention_bytes\t1073741824")
	wantLines(t, run(t, d, 0, "", "groups", "describe", "w", "--settings"), "max_attempts\t9", "lease_ms\t60000")

	for topics, want := range map[string]string{
		`"t": {"partitions": 2}`:                       "topics.t: partitions is 2, but the topic has 3",
		`"t": {"retention": "1d"}`:                     "topics.t: the new retention would remove messages",
		`"t": {"retention-bytes": "1MiB"}`:             "the new retention-bytes would",
		`"t": {"retention-unread": "delete"}`:          "the new retention-unread would",
		`"a": {"retention": "1s"}`:                     "the new retention would",
		`"a": {"compact": true}`:                       "the new compact would",
		`"t": {"groups": {"plain": {"shared": true}}}`: "topics.t.groups.plain: ",
		`"t": {"groups": {"new": {"lease": "1ms"}}}`:   "topics.t.groups.new: ",
	} {
		if _, stderr := runBoth(t, d, 4, "", "apply", declarations(t, topics)); !strings.Contains(stderr, want) {
			t.Errorf("%s: want an error with %q: %s", topics, want, stderr)
		}
	}
	harness.Check(t, await.Poll(t.Context(), "the message is a second old", func() error {
		_, said := runBoth(t, d, 4, "", "apply", declarations(t, `"a": {"retention": "1s"}`))
		if !strings.Contains(said, "has not read them (1 at once)") {
			return errors.New(said)
		}
		return nil
	}))
	wantOutput(t, run(t, d, 0, "", "sub", "a", "--exit-empty"), "kept\n")

	run(t, d, 0, "", "topics", "update", "t", "--retention", "1d", "--retention-unread", "delete")
	apply(`"t": {"retention": "1d", "retention-unread": "delete", "retention-bytes": 0}`)
}

func TestApply_RefusesRemovalUnderEveryName(t *testing.T) {
	t.Parallel()
	d := start(t)
	const topics = `"t": {"retention": "7d"}, "c": {"compact": true, "compact-min-lag": "1h"},
		"dormant": {"retention": "1h", "kafka-config": "cleanup.policy=compact"}`
	run(t, d, 0, "", "apply", declarations(t, topics))
	for change, key := range map[string]string{
		`"t": {"kafka-config": "retention.ms=1000"}`:           "retention",
		`"t": {"kafka-config": "retention.bytes=1000"}`:        "retention-bytes",
		`"c": {"compact-min-lag": "1m"}`:                       "compact-min-lag",
		`"c": {"kafka-config": "min.compaction.lag.ms"}`:       "compact-min-lag",
		`"c": {"kafka-config": "delete.retention.ms=1"}`:       "compact-tombstone",
		`"t": {"kafka-config": {"cleanup.policy": "compact"}}`: "compact",
		`"dormant": {"kafka-config": "cleanup.policy=delete"}`: "kafka-config",
		`"dormant": {"kafka-config": "cleanup.policy"}`:        "",
	} {
		_, stderr := runBoth(t, d, 4, "", "apply", declarations(t, change))
		if key != "" && !strings.Contains(stderr, "the new "+key+" would remove messages") {
			t.Errorf("%s: want a refusal of %s: %s", change, key, stderr)
		}
	}

	for _, harmless := range []string{
		topics,
		`"t": {"kafka-config": "retention.ms=-1", "compact-tombstone": "1s"}`,
		`"c": {"compact-min-lag": "2h", "compact-tombstone": "2d"}`,
		`"dormant": {"retention": "1m", "kafka-config": "max.message.bytes=100000"}`,
	} {
		run(t, d, 0, "", "apply", declarations(t, harmless))
	}
}

func TestApply_ChangesNothingIfABacklogWouldBeSkippedOrReordered(t *testing.T) {
	t.Parallel()
	d := start(t)
	group := func(settings string) string {
		return declarations(t, `"a": {}, "t": {"groups": {"g": {`+settings+`}}}`)
	}
	succeed(t, d, "topics create t --partitions 1")
	succeed(t, d, "groups create g --topic t --ordered --tags x,y --max-age 1h")
	succeed(t, d, "pub t first --tag x")
	risky := []string{`"tags": "y"`, `"max-age": "1m"`, `"idle-expiry": "1d"`, `"ordered": false`}
	for _, settings := range risky {
		flag := strings.Split(settings, `"`)[1]
		wantError(t, d, 4, "has 1 unfinished message, and with the new "+flag, "apply", group(settings))
	}
	wantError(t, d, 4, "there is no topic", "topics", "describe", "a")
	succeed(t, d, "apply %s", group(`"tags": ["x", "y", "z"], "max-age": "2h", "ordered": true`))
	wantNote(t, d, "will skip messages with other tags", "groups", "update", "g", "--topic", "t", "--tags", "x,y")
	wantOutput(t, succeed(t, d, "sub t --group g --exit-empty"), "first\n")
	succeed(t, d, "apply %s", group(strings.Join(risky, ", ")))
}

func TestApply_CheckNamesTheKeyWithoutABroker(t *testing.T) {
	t.Parallel()
	none := &harness.Daemon{ClientAddr: harness.LastingAddr(), AdminAddr: harness.LastingAddr()}
	run(t, none, 0, "", "apply", "--check", declarations(t, `"t": {"compact": true, "groups": {"g": {"from": "latest"}}}`))
	for topics, want := range map[string]string{
		`"t": {}, "t": {}`:                         `topics: has the key "t" twice`,
		`"t": {"compact": true, "compact": false}`: `topics.t: has the key "compact" twice`,
		`"a b": {}`:                                           `topic name "a b"`,
		`"t": {"groups": {"$g": {}}}`:                         `group name "$g"`,
		"\n\n,":                                               "line 3",
		`"t": 1`:                                              "topics.t: must be an object",
		`"t": {"retension": "1d"}`:                            `topics.t: unknown key "retension": did you mean "retention"`,
		`"t": {"retention": "soon"}`:                          "topics.t: --retention is",
		`"t": {"retention": ["1d", "2d"]}`:                    "retention takes one value",
		`"t": {"durability": ""}`:                             "durability is empty",
		`"t": {"partitions": null}`:                           "partitions is null",
		`"t": {"partitions": 70000}`:                          "--partitions",
		`"t": {"groups": []}`:                                 "topics.t: groups must be an object",
		`"t": {"groups": {"g": {"from": "now"}}}`:             "topics.t.groups.g: --from is",
		`"t": {"kafka-config": ["retention.ms: 5000"]}`:       "use name=value",
		`"t": {"kafka-config": ["retention.mss"]}`:            `did you mean "retention.ms"`,
		`"t": {"kafka-config": ["flush.ms=1", "flush.ms=2"]}`: `"flush.ms" twice`,
		`"t": {"kafka-config": {"flush.ms": [1]}}`:            "kafka-config: flush.ms is [1]",
		`"$dlq.g": {"compact": true}`:                         "cannot be compacted",
		`"t": {"partitions": "010"}`:                          "leave out the leading 0",
		`"t": {"partitions": 12.0}`:                           "use a whole number",
		`"$other": {}`:                                        `topic name "$other"`,
		`}, "users": {`:                                       `unknown key "users"`,
		`"t"`:                                                 "is not a JSON object",
	} {
		wantError(t, none, 2, want, "apply", "--check", declarations(t, topics))
	}
}

func TestApply_ChangesNothingIfTheBrokerWouldRefuseAnEntry(t *testing.T) {
	t.Parallel()
	d := start(t)
	succeed(t, d, "topics create t --partitions 1")
	succeed(t, d, "groups create plain --topic t --lease 5s")
	succeed(t, d, "groups create ordered --topic t --ordered")
	succeed(t, d, "groups create queue --topic t --shared")
	succeed(t, d, "topics create keyed --partitions 1 --compact")
	succeed(t, d, "pub keyed value --key k")
	for entry, want := range map[string]string{
		`"t": {"groups": {"plain": {"broadcast": true}}}`: "topics.t.groups.plain: ",
		`"t": {"groups": {"plain": {"shared": true}}}`:    "shared setting",
		`"t": {"groups": {"ordered": {"retry": "5m"}}}`:   "topics.t.groups.ordered: ",
		`"t": {"groups": {"queue": {"ordered": true}}}`:   "--convert",
		`"keyed": {"partitions": 2, "index": true}`:       "KEYS_IN_USE",
	} {
		wantError(t, d, 4, want, "apply", declarations(t, `"a": {}, `+entry))
		wantError(t, d, 4, "there is no topic", "topics", "describe", "a")
	}
}

func TestApply_CompletesTheSettingsOfAnExistingGroup(t *testing.T) {
	t.Parallel()
	d := start(t)
	succeed(t, d, "topics create t --partitions 1")
	succeed(t, d, "groups create queue --topic t --shared")
	succeed(t, d, "apply %s", declarations(t, `"t": {"groups": {"queue": {"max-in-flight": 3}}}`))
	wantLines(t, succeed(t, d, "groups describe queue --settings"), "shared\ttrue", "max_in_flight\t3")
	wantError(t, d, 4, "only a shared group", "apply", declarations(t, `"t": {"groups": {"new": {"max-in-flight": 3}}}`))
}
