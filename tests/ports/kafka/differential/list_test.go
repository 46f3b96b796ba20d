package differential

import (
	"regexp"
	"strings"
	"sync"
	"testing"

	"github.com/mortarmq/mortarmq/internal/testkit/doctest"
)

// knownDifference is a row of the manual's table, with the patterns by which the test recognizes it.
type knownDifference struct {
	what, kafka, ours, reason string
	patterns                  []pattern
}

// pattern matches a difference. Its strings are regular expressions for the whole text. An empty situation stands for
// any. field is a path such as Topics.Partitions.ErrorCode; it may keep the key of its last list, as in Configs[name].
type pattern struct {
	api, situation, field, kafka, ours string
	// arbitrary is set if two Kafkas differ as well.
	arbitrary bool
}

var (
	listKey  = regexp.MustCompile(`\[[^\]]*\]`)
	compiled sync.Map
)

func withoutKeys(field string) string { return listKey.ReplaceAllString(field, "") }

func matches(expr, text string) bool {
	re, ok := compiled.Load(expr)
	if !ok {
		re = regexp.MustCompile("^(?:" + expr + ")$")
		compiled.Store(expr, re)
	}
	return re.(*regexp.Regexp).MatchString(text)
}

func (p *pattern) matches(api, situation string, d difference) bool {
	last := max(0, strings.LastIndex(d.field, "["))
	return matches(p.api, api) && (p.situation == "" || matches(p.situation, situation)) &&
		(matches(p.field, withoutKeys(d.field)) || matches(p.field, withoutKeys(d.field[:last])+d.field[last:])) &&
		matches(p.kafka, d.kafka) && matches(p.ours, d.ours)
}

func findKnown(api, situation string, d difference) *pattern {
	for _, k := range known {
		for i := range k.patterns {
			if p := &k.patterns[i]; p.matches(api, situation, d) {
				return p
			}
		}
	}
	return nil
}

func TestPattern_ExcusesOnlyItsOwnDifference(t *testing.T) {
	p := pattern{api: "Produce", situation: "odd", field: `Topics.Configs\[a\].Value`, kafka: "87", ours: "0"}
	const field = "Topics[t].Configs[a].Value"
	if !p.matches("Produce", "odd", difference{field, "87", "0"}) {
		t.Error("the pattern does not match its difference")
	}
	for name, matched := range map[string]bool{
		"API":           p.matches("Fetch", "odd", difference{field, "87", "0"}),
		"situation":     p.matches("Produce", "", difference{field, "87", "0"}),
		"key":           p.matches("Produce", "odd", difference{"Topics[t].Configs[b].Value", "87", "0"}),
		"Kafka's value": p.matches("Produce", "odd", difference{field, "870", "0"}),
		"own value":     p.matches("Produce", "odd", difference{field, "87", "10"}),
	} {
		if matched {
			t.Errorf("the pattern matches another %s", name)
		}
	}
}

const introduction = `# Differences from Apache Kafka

<!-- Generated from tests/ports/kafka/differential/known_test.go by "make docs". -->

A test in ` + "`make interop`" + ` sends the same generated requests to one node of Apache Kafka 4.4.0 and to one of
MortarMQ, in every version of every API that both serve, and compares the responses. Some requests are delayed or
repeated, and transactions use both protocols. This page lists every difference that the test finds. It fails on any
other, and on an entry that no longer occurs.

Each entry about offsets, errors, transactions or groups says why no client loses, repeats or skips a message through
it, or names its **cost**. "Clients" are the Java client, Streams, librdkafka, sarama and franz-go.

The test ignores error messages, throttle times, the order of topics and the like, a failed entry's fields other than
its leader, and the ids and addresses that a broker chooses. It does not cover logins, expiring sessions or failover.
Another test compares groups that [mix both protocols](kafka.md#the-consumer-protocol), with the Java client.
See also [what is not offered](../clients/kafka.md#what-is-not-offered) and the [limits](limits.md).

`

const costsIntroduction = `
## Costs

A test in ` + "`make soak`" + ` runs the Java client, librdkafka and franz-go against both brokers, with one setting
changed at a time. It compares time, requests, bytes on the wire and bytes on disk, and fails for a cost above twice
Kafka's that is not listed below. It ignores differences of up to five requests, 20 ms in a run, or 1 ms in a message's
delay.

MortarMQ flushes before it acknowledges or delivers, so a slower row is compared with a Kafka topic that flushes too.
Each partition with messages is also allowed 8 KiB for a segment's header and last block.

`

// knownCosts has the rows, measures and cause of each cost above twice Kafka's. Package costs reads them from the page.
var knownCosts = [][3]string{
	{
		"*/trickle/partitions=100*", "requests",
		"A fetch of 100 or 1,000 partitions returns sooner, so consumers send more of them, up to one per message. " +
			"Raise `fetch.min.bytes` for fewer.",
	},
	{
		"librdkafka/trickle/partitions=100*", "wire",
		"librdkafka uses no fetch session, so each of those fetches names every partition.",
	},
}

func TestReferenceKafkaDifferences(t *testing.T) {
	page := introduction + doctest.Header("Request", "Kafka", "MortarMQ", "Why it is safe, or its cost")
	for _, k := range known {
		if k.reason == "" || len(k.patterns) == 0 {
			t.Errorf("%s: an entry needs a reason and a pattern", k.what)
		}
		page += doctest.Row(k.what, k.kafka, k.ours, k.reason)
	}
	page += costsIntroduction + doctest.Header("Client, load and setting", "Cost", "Cause")
	for _, k := range knownCosts {
		page += doctest.Row("`"+k[0]+"`", k[1], k[2])
	}
	doctest.Check(t, "../../../docs/reference/kafka-differences.md", page)
}
