package admin

import "github.com/mortarmq/mortarmq/internal/stat"

var (
	groupLagSeconds = gauge("group_lag_seconds",
		"How long the oldest message that the group has yet to finish has been due; 0 if it has caught up. "+
			"Only the leader reports it, once it has read that message.", "topic", "group").largest()
	kafkaLagSeconds = gauge("kafka_group_lag_seconds",
		"Age of the oldest message after a Kafka group's committed offsets, or after its start in a partition "+
			"without one, by the broker's clock; 0 if there is none. "+
			"Only the leader reports it, once it has read that message.", "topic", "group").largest()
)

// timeLags emits the lags that are known. The totals ignore the others, so that one unreadable partition does not hide
// every late group.
func (e *emitter) timeLags(snap *Snapshot) {
	for i := range snap.Coord.Groups {
		if g := &snap.Coord.Groups[i]; g.LagMeasured {
			e.emit(groupLagSeconds, float64(g.LagMs)/1000, g.Topic, g.Name)
		}
	}
	for g, t := range stat.KafkaPositions(snap.Kafka) {
		if ms := t.LagMs(); ms != nil {
			e.emit(kafkaLagSeconds, float64(*ms)/1000, t.Topic, g.Group)
		}
	}
}
