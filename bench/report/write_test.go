package report

import (
	"bytes"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/bench/results"
	"github.com/mortarmq/mortarmq/bench/rows"
	"github.com/mortarmq/mortarmq/bench/systems"
)

func testSamples() []results.Sample {
	samples := slices.Concat(rates(rows.SmallRow, systems.Batch, 1, 2, 3),
		rates(rows.SmallRow, systems.Kafka, 0.5, 1, 1.5))
	for i := range samples[:3] {
		s := &samples[i]
		s.PerMessage = map[string]float64{"commit syscalls": 0.25, "rounds": 0.0012}
		s.Values = map[string]float64{"written_mb_per_s": 501 + float64(i)}
	}
	return samples
}

func TestWriteTable_GivesMediansRangesAndComparisons(t *testing.T) {
	var b bytes.Buffer
	if err := WriteTable(&b, testSamples()); err != nil {
		t.Fatal(err)
	}
	text := strings.Join(strings.Fields(b.String()), " ")
	wantAll(t, text, "publish-100b mortard-batch 2000 (1000-3000)", "written_mb_per_s 502 (501-503)",
		"publish-100b mortard-batch 0.25 0.0012", "2.00 (2.00-2.00) better")
	if strings.Contains(text, "NaN") || strings.Contains(text, "Inf") {
		t.Errorf("the table has what was not measured:\n%s", &b)
	}
}

func TestWriteHTML_IsSelfContained(t *testing.T) {
	var b bytes.Buffer
	if err := WriteHTML(&b, &results.Environment{Time: time.Unix(0, 0).UTC(), CPU: "<b>"}, testSamples()); err != nil {
		t.Fatal(err)
	}
	for _, bad := range []string{"http://", "https://", "(<b>)"} {
		if strings.Contains(b.String(), bad) {
			t.Errorf("the report contains %q", bad)
		}
	}
	wantAll(t, b.String(), "Throughput", "2,000", "Against Kafka")
}
