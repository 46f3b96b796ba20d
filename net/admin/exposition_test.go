package admin

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"
)

// sampleCollector emits several chunks of series, with repeats, gaps and a total.
type sampleCollector struct{ table *seriesTable }

func (sampleCollector) Describe(chan<- *prometheus.Desc) {}

func (c sampleCollector) Collect(ch chan<- prometheus.Metric) {
	e := newEmitter(ch)
	e.table = c.table
	e.emit(healthy, 1)
	ch <- prometheus.MustNewConstMetric(groupLag.total.desc, groupLag.kind, 7)
	for i := range 3 * seriesPerChunk {
		topic, group := fmt.Sprint("t", i%10), fmt.Sprint("#\"\n", i%(2*seriesPerChunk))
		e.emit(groupLag, float64(i), topic, group)
		e.emit(partitionLast, float64(i), topic, fmt.Sprint(i))
		if i%7 == 0 {
			e.emit(groupAcked, float64(i), topic, group)
		}
	}
}

func TestExposition_EqualsThatOfTheRegistry(t *testing.T) {
	const protobuf = "application/vnd.google.protobuf;proto=io.prometheus.client.MetricFamily;encoding=delimited"
	for _, c := range []struct{ url, accept string }{{"/", ""}, {"/", protobuf}, {"/?name[]=mortarmq_group_lag", "text/plain"}} {
		r := httptest.NewRequest(http.MethodGet, c.url, nil)
		r.Header.Set("Accept", c.accept)
		want, whole := httptest.NewRecorder(), prometheus.NewRegistry()
		whole.MustRegister(sampleCollector{})
		promhttp.HandlerFor(whole, promhttp.HandlerOpts{}).ServeHTTP(want, r)

		got, rest, table := httptest.NewRecorder(), prometheus.NewRegistry(), newSeriesTable()
		rest.MustRegister(sampleCollector{table})
		gathered, err := rest.Gather()
		if err != nil || len(gathered) != 2 {
			t.Fatalf("got %d families and %v", len(gathered), err)
		}
		if err := writeExposition(got, r, gathered, table); err != nil {
			t.Fatal(err)
		}
		if got.Body.String() != want.Body.String() || got.Header().Get("Content-Type") != want.Header().Get("Content-Type") {
			t.Errorf("%+v: got %d bytes with %v, want %d with %v", c, got.Body.Len(), got.Header(), want.Body.Len(), want.Header())
		}
	}
}
