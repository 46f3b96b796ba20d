package msgjson

import (
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/client"
)

// A producer that sends microseconds by mistake must not make its topic impossible to copy.
func TestProducedAt_SurvivesExportAndImport(t *testing.T) {
	for _, ms := range []int64{1, -1, 1_700_000_000_000, 1_700_000_000_000_000, -1 << 55} {
		exported := PropertiesOf(client.Properties{Time: time.UnixMilli(ms)})
		m, err := Decode([]byte(`{"value":"","produced_at":"` + exported.ProducedAt + `"}`))
		if p := m.Properties; err != nil || p.Time.UnixMilli() != ms {
			t.Errorf("%d is exported as %q and imported as %v, %v", ms, exported.ProducedAt, p.Time, err)
		}
	}
}
