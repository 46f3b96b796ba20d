package groups

import (
	"slices"

	"github.com/mortarmq/mortarmq/engine/coord"
	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/internal/stat"
	"github.com/mortarmq/mortarmq/protocol"
)

// The home stores the offsets for all partitions of a spread topic, including those in other replica groups. The rows
// name the home's local topic, and number the partitions across the whole route.

// RemoteExtentFunc returns the first and last sequence that a secondary last reported for a partition of a spread
// topic. known is false if there is no such report. outdated is true if the secondary has stopped reporting since.
type RemoteExtentFunc func(r *protocol.TopicRoute, partition int) (extent coord.PartitionStats, known, outdated bool)

// SetRemoteExtentFunc sets the function that looks up the extents of other replica groups' partitions. Call it before
// Stats.
func (co *Coordinator) SetRemoteExtentFunc(f RemoteExtentFunc) { co.remoteExtentFunc.Store(&f) }

// lookUpRemoteExtent is a RemoteExtentFunc. It knows no extent until SetRemoteExtentFunc has been called.
func (co *Coordinator) lookUpRemoteExtent(
	r *protocol.TopicRoute, partition int,
) (extent coord.PartitionStats, known, outdated bool) {
	if f := co.remoteExtentFunc.Load(); f != nil {
		return (*f)(r, partition)
	}
	return extent, false, false
}

// partitionCount returns how many partitions Kafka groups see in a topic.
func partitionCount(t *coord.TopicStats) int {
	if t.Route != nil {
		return t.Route.Partitions()
	}
	return len(t.Parts)
}

// The messages in the statistics that explain why the home does not know where a secondary's partition currently ends.
const (
	endUnknownText  = "this node has not learned where its partitions end, which it reports to the home's leader"
	endOutdatedText = "it no longer reports to the home, so the ends of its partitions may be outdated"
)

// partitionBounds is what the home knows of a partition's offsets.
type partitionBounds struct {
	first, end int64 // end is -1 if unknown
	// replicaGroup names the secondary that holds the partition, and is empty for the home's own partitions.
	// staleReason says why end may be wrong, and is empty if end is current.
	replicaGroup, staleReason string
}

// boundsOf returns the first and end offsets of a partition. committed is the group's offset in it. A secondary's
// report may be older than that commit, so the end is raised to committed if necessary.
func boundsOf(t *coord.TopicStats, index int, committed int64, remote RemoteExtentFunc) partitionBounds {
	if index < len(t.Parts) {
		s := partitionBounds{first: int64(t.Parts[index].FirstSeq) - 1, end: int64(t.Parts[index].LastSeq)}
		if t.LogStarts != nil { // as in Kafka, lag counts the offsets that compaction has removed
			s.first = int64(t.LogStarts[index]) - 1
		}
		return s
	}
	share, _, _ := t.Route.Locate(index)
	s := partitionBounds{replicaGroup: t.Route.Shares[share].Group}
	extent, known, outdated := remote(&t.Route.TopicRoute, index)
	if !known {
		s.end, s.staleReason = -1, endUnknownText
		return s
	}
	s.first, s.end = int64(extent.FirstSeq)-1, max(int64(extent.LastSeq), committed) // the report is some seconds old
	if outdated {
		s.staleReason = endOutdatedText
	}
	return s
}

// appendIfStale adds the partition's replica group to list if the partition's end is unknown or outdated. It does not
// add a replica group twice.
func (s *partitionBounds) appendIfStale(list []stat.Unreachable) []stat.Unreachable {
	listed := func(u stat.Unreachable) bool { return u.ReplicaGroup == s.replicaGroup }
	if s.staleReason == "" || slices.ContainsFunc(list, listed) {
		return list
	}
	return append(list, stat.Unreachable{ReplicaGroup: s.replicaGroup, Error: s.staleReason})
}

// withDefaultEpoch fills in a missing leader epoch for an offset in a secondary's partition. It uses the lowest epoch
// since the secondary's last restore, because a consumer detects a restore only if it has an epoch.
func withDefaultEpoch(r *port.Registry, p partition, o committedOffset) committedOffset {
	if o.leaderEpoch >= 0 || o.nextOffset < 0 || !r.KafkaHome().IsHome() {
		return o
	}
	topic := p.findTopic(r)
	if topic == nil || topic.Route == nil {
		return o
	}
	share, _, ok := topic.Route.Locate(int(p.index))
	if m := r.KafkaHome().Cluster.Member(topic.Route.Shares[share].Group); ok && m != nil && m.Slot != 0 {
		o.leaderEpoch = int32(m.EpochBase())
	}
	return o
}

// RewindOffsets moves back every committed offset that is past the end of its partition, after a secondary was restored
// from a backup. endOf returns a restored partition's end, or false for a partition of another replica group.
// RewindOffsets returns how many offsets it moved, and reports whether the change is committed.
//
// The offsets get the lowest leader epoch of the original secondary. OffsetForLeaderEpoch later reports that this
// epoch ends where the restored partition does. An epoch of the restored copy would not do: those epochs do not exist
// until the copy has replaced the original, and a consumer that knew one would ignore every leader until then.
func (co *Coordinator) RewindOffsets(
	endOf func(r *protocol.TopicRoute, partition int) (int64, bool),
) (moved int, ok bool) {
	t, v := co.refreshTerm(), co.view()
	if t == nil || !isCoordinator(&v) {
		return 0, false
	}
	code := t.withOffsets(func(o *offsetStore) {
		for name, g := range o.byGroup {
			for p, was := range g.partitions {
				topic := p.findTopic(v.Registry)
				if topic == nil || topic.Route == nil {
					continue
				}
				end, restored := endOf(&topic.Route.TopicRoute, int(p.index))
				if !restored {
					continue
				}
				if was.nextOffset > end {
					moved++
				}
				g.partitions[p] = withDefaultEpoch(v.Registry, p,
					committedOffset{min(was.nextOffset, end), noOffset.leaderEpoch, was.metadata})
				o.unsentRows = append(o.unsentRows, offsetRow(name, p, g.partitions[p]))
			}
		}
	})
	return moved, code == 0
}
