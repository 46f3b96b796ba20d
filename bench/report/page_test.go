package report

import (
	"bytes"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/bench/results"
	"github.com/mortarmq/mortarmq/bench/rows"
	"github.com/mortarmq/mortarmq/bench/systems"
)

func readText(t *testing.T, path string) string {
	t.Helper()
	data, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return string(data)
}

func tempPage(t *testing.T, name, text string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), name)
	if err := os.WriteFile(path, []byte(text), 0o644); err != nil {
		t.Fatal(err)
	}
	return path
}

// rates returns a sample per round of one system in one row, from thousands of messages per second.
func rates(row, system string, perRound ...float64) (list []results.Sample) {
	for i, rate := range perRound {
		list = append(list, results.Sample{Row: row, System: system, Size: 1024, Round: i + 1,
			MsgsPerSec: 1000 * rate})
	}
	return list
}

func comparedSamples() []results.Sample {
	cold := rates(rows.ClusterRow, systems.Kafka, 10, 11, 12)
	for i := range cold {
		cold[i].Unsteady = true
	}
	return slices.Concat(
		// The ranges overlap.
		rates(rows.SmallRow, systems.Batch, 20, 40, 80), rates(rows.SmallRow, systems.Kafka, 10, 20, 40),
		rates(rows.SmallRow, systems.Franz, 5, 10, 20),
		rates(rows.LargeRow, systems.Batch, 20, 40, 50), rates(rows.LargeRow, systems.Kafka, 21, 20, 21),
		rates("publish-100b-keyed", systems.Batch, 90, 91), rates("publish-100b-keyed", systems.Kafka, 10, 11),
		rates(rows.ClusterRow, systems.Batch, 90, 91, 92), cold,
		delivered(1000, systems.Mortard, 2, 0), delivered(1000, systems.Kafka, 900, 2),
		delivered(2000, systems.Mortard, 2, 2), delivered(2000, systems.Kafka, 4, 0))
}

// delivered returns three rounds of a delivery row, of which some are overloaded.
func delivered(rate int, system string, ms float64, overloaded int) []results.Sample {
	list := rates(rows.DeliveryRow(rate), system, 1, 1, 1)
	for i := range list {
		list[i].Overloaded = i < overloaded
		list[i].Latency = &results.Quantiles{Curve: [][2]float64{{50, 500}, {99, 1000 * ms}}, Max: 2000 * ms}
	}
	return list
}

func updated(t *testing.T, name, text string, samples []results.Sample) string {
	t.Helper()
	var saved bytes.Buffer
	err := results.WriteJSONLines(&saved, &results.Environment{Commit: "abc", CPUs: 2,
		Command: "/local/mortarbench --mortard /local/mortard --rounds 3 --out=/local/out --base /local/old"},
		samples)
	if err != nil {
		t.Fatal(err)
	}
	env, samples, err := results.ReadJSONLines(&saved)
	if err != nil {
		t.Fatal(err)
	}
	path := tempPage(t, name, text)
	if err := UpdatePage(path, env, samples); err != nil {
		t.Fatal(err)
	}
	page := readText(t, path)
	if err := UpdatePage(path, env, samples); err != nil || readText(t, path) != page {
		t.Errorf("a second update changed the page or failed: %v", err)
	}
	return page
}

func wantAll(t *testing.T, text string, parts ...string) {
	t.Helper()
	for _, want := range parts {
		if !strings.Contains(text, want) {
			t.Errorf("%q is missing in:\n%s", want, text)
		}
	}
}

func section(page, name string) string {
	_, rest, _ := strings.Cut(page, "<!-- begin "+name+" -->")
	text, _, _ := strings.Cut(rest, "<!-- end ")
	return text
}

func TestUpdatePage_ClaimsOnlyClearDifferences(t *testing.T) {
	before := readText(t, "../../docs/perf.md") + readText(t, "../../docs/reference/performance.md")
	page := updated(t, "perf.md", before, comparedSamples())
	wantAll(t, section(page, "kafka"), "Commit `abc`", "make bench ARGS='--rounds 3 --base EARLIER_MORTARD'",
		"| 100 B | msgs/s | 2.00 (2.00-2.00) | better |",
		"| 1 KiB | msgs/s | 1.66 (0.49-5.54) | within noise |",
		"| msgs/s | 8.30 (6.80-10.12) | not warm |",
		"| p99 ms | 0.00 (0.00-0.00) | overloaded |")
	losses := section(page, "losses")
	wantAll(t, losses, "| 100 B, franz-go | msgs/s | 0.50 (0.50-0.50) | worse |", "| 2,000/s | p50 ms |")
	if strings.Contains(section(page, "kafka"), worse) {
		t.Errorf("a loss stands twice:\n%s", page)
	}
	if strings.Contains(page, "with keys |") || strings.Contains(page, "/local") || strings.Contains(losses, better) {
		t.Errorf("the page has a row of two rounds, a local path, or a lead among the losses:\n%s", page)
	}
	if section(page, "throughput") != section(before, "throughput") {
		t.Error("a run against Kafka changed the figures of the default run")
	}
}

func TestUpdatePage_WritesTheChartsThatItLinks(t *testing.T) {
	path := tempPage(t, "perf.md", "<!-- begin performance -->\n<!-- end performance -->")
	withFlushingKafka := func(perRound ...float64) []results.Sample {
		return slices.Concat(comparedSamples(), rates(rows.LargeRow, systems.Franz, 20, 20, 20),
			rates(rows.LargeRow, systems.KafkaFlush, perRound...))
	}
	if err := UpdatePage(path, &results.Environment{}, withFlushingKafka(5, 10, 21)); err == nil {
		t.Error("the page got a chart of noise")
	}
	if err := UpdatePage(path, &results.Environment{}, withFlushingKafka(10, 10, 10)); err != nil {
		t.Fatal(err)
	}
	const chart = "images/kafka-rates.svg"
	wantAll(t, readText(t, path), "("+chart+")", "one franz-go producer")
	wantAll(t, readText(t, filepath.Join(filepath.Dir(path), chart)), "Kafka, flushing", "10,000", "20,000")
}

func TestShardAdvice_PrefersFewerShards(t *testing.T) {
	names := systems.UpToShards(4)
	samples := slices.Concat(rates(rows.ShardsRow, names[0], 50), rates(rows.ShardsRow, names[1], 95),
		rates(rows.ShardsRow, names[2], 100))
	wantAll(t, shardAdvice(results.Groups(samples)), "shards=2,")
}

func TestUtilization_NamesTheLimit(t *testing.T) {
	for want, u := range map[string]utilization{
		"disk":              {disk: 0.9, cpus: 0.9, server: 1, generator: 0.5, producers: 1},
		"server CPU":        {disk: 0.3, cpus: 0.1, thread: 0.95, server: 2, generator: 0.9, producers: 1},
		"load generator":    {disk: 0.3, cpus: 0.9, thread: 0.3, server: 0.5, generator: 1.2, producers: 8},
		"other programs":    {disk: 0.9, cpus: 1, server: 0.3, generator: 0.2, others: 1.5, producers: 1},
		"nothing saturated": {disk: 0.3, cpus: 0.4, thread: 0.3, server: 0.5, generator: 0.3, producers: 1},
	} {
		if got := u.limit(false); got != want {
			t.Errorf("%+v: got %s, want %s", u, got, want)
		}
	}
}

func TestUpdatePage_ChangesNothingWhenItFails(t *testing.T) {
	for text, want := range map[string]string{
		"<!-- begin kafka -->\n<!-- end kafka -->\n<!-- begin losses -->\nprose": "<!-- end losses -->",
		"<!-- begin base -->\n<!-- end base -->":                                 "no section",
	} {
		path := tempPage(t, "perf.md", text)
		err := UpdatePage(path, &results.Environment{}, comparedSamples())
		if err == nil || !strings.Contains(err.Error(), want) || readText(t, path) != text {
			t.Errorf("got %v and the page %q", err, readText(t, path))
		}
	}
}
