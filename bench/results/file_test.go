package results

import (
	"bytes"
	"encoding/json"
	"strings"
	"testing"
)

func TestReadJSONLines_NamesTheBadLine(t *testing.T) {
	const header = `{"Environment":{}}` + "\n"
	for input, want := range map[string]string{"": "line 1", "{}": "line 1", header + `{"Row":`: "line 2",
		header + header: "line 2"} {
		if _, _, err := ReadJSONLines(strings.NewReader(input)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: got %v, want an error about %s", input, err, want)
		}
	}
}

func TestReadJSONLines_RefusesADamagedHistogram(t *testing.T) {
	for _, damaged := range []string{"", "AAAA", "not base64"} {
		input := `{"Environment":{}}` + "\n" + `{"Row":"publish-1k","Latency":{"Histogram":"` + damaged + `"}}`
		_, _, err := ReadJSONLines(strings.NewReader(input))
		if err == nil || !strings.Contains(err.Error(), "line 2: a histogram is damaged") {
			t.Errorf("%q: got %v", damaged, err)
		}
	}
}

func TestWriteJSONLines_OneObjectPerLine(t *testing.T) {
	var b bytes.Buffer
	samples := []Sample{{Row: "a"}, {Row: "b"}, {Row: "c", Latency: &Quantiles{P99: 2000}}}
	if err := WriteJSONLines(&b, &Environment{}, samples); err != nil {
		t.Fatal(err)
	}
	lines := strings.Split(strings.TrimSpace(b.String()), "\n")
	if len(lines) != len(samples)+1 {
		t.Fatalf("%d lines, want %d", len(lines), len(samples)+1)
	}
	var s Sample
	if err := json.Unmarshal([]byte(lines[3]), &s); err != nil || s.Row != "c" || s.Latency.P99 != 2000 {
		t.Errorf("line 3 is %+v, %v", s, err)
	}
}

func TestSpread_MedianOfEvenCountIsTheMean(t *testing.T) {
	for _, tt := range []struct {
		in   []float64
		want Spread
	}{
		{nil, Spread{}},
		{[]float64{3}, Spread{3, 3, 3}},
		{[]float64{9, 1, 2}, Spread{2, 1, 9}},
		{[]float64{4, 1, 2, 9}, Spread{3, 1, 9}},
	} {
		if got := SpreadOf(tt.in); got != tt.want {
			t.Errorf("spread of %v is %v, want %v", tt.in, got, tt.want)
		}
	}
}
