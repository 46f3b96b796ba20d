package admin

import (
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/mortarmq/mortarmq/engine/coord"
	"github.com/mortarmq/mortarmq/internal/stat"
)

func TestStats_AreStreamedAsIfEncodedAtOnce(t *testing.T) {
	parts := []coord.GroupPartitionStats{{Lag: 1}, {Lag: 2}}
	snap := &Snapshot{
		Coord: &coord.Stats{Groups: []coord.GroupStats{{Name: "<g>", Topic: "b", Parts: parts}, {Name: "<g>", Topic: "a"}}},
		Kafka: []stat.KafkaGroup{{Group: "<g>", Type: stat.TypeShare, Topics: []stat.KafkaTopic{{Topic: "b"}}}},
	}
	got, want := httptest.NewRecorder(), httptest.NewRecorder()
	writeStats(got, snap, "", "<g>", nil)
	reply(want, http.StatusOK, struct {
		Topics []stat.Topic      `json:"topics"`
		Groups []stat.Group      `json:"groups"`
		Kafka  []stat.KafkaGroup `json:"kafka_groups"`
	}{[]stat.Topic{}, stat.MarkShareGroups(snap.Groups(), snap.Kafka), snap.Kafka})
	if got.Body.String() != want.Body.String() {
		t.Errorf("got\n%s\nwant\n%s", got.Body, want.Body)
	}
}
