// Package feature defines feature levels. A level is a set of storage formats. A broker writes nothing that belongs to a
// level above Oldest until that level is finalized, so an upgrade can be rolled back up to that point.
package feature

import (
	"fmt"
	"slices"

	"github.com/mortarmq/mortarmq/protocol"
)

// Level is a feature level. Levels only rise.
type Level uint16

const (
	// Base is the level of data that names none: that of the first release, and a new metadata log.
	Base Level = 1
	// Oldest is the lowest level at which a broker serves. Older data is raised to it when it is opened.
	Oldest Level = 6
	// Newest is the highest level that this binary reads and writes.
	Newest Level = 7
)

// Feature is a capability whose data an older binary could not read.
type Feature struct {
	Name  string
	Level Level
	// Summary is one line for `mortarmq cluster features`.
	Summary string
}

// The features above Oldest.
var (
	KeyHash        = Feature{"key-hash", 7, "topic setting key_hash: clients hash keys as the topic says"}
	ImplicitGroups = Feature{"implicit-groups", 7, "a group that was created without settings can be declared later"}
	FenceIDs       = Feature{"fence-ids", 7, "a final backup's fence is told apart from a later one"}
	KafkaStarts    = Feature{"kafka-starts", 7, "a Kafka group's lag before its first commit survives a restart"}
	KeylessIDs     = Feature{"keyless-ids", 7, "ids of messages without a key do not delay adding partitions"}
	KafkaChecks    = Feature{"kafka-checks", 7, "new topics refuse the timestamps and missing keys that Kafka refuses"}
)

// All returns the features above Base, ordered by level.
func All() []Feature {
	return slices.Concat(included, []Feature{KeyHash, ImplicitGroups, FenceIDs, KafkaStarts, KeylessIDs, KafkaChecks})
}

// Require returns nil if f is available at level l. Otherwise the error names the command that enables f and wraps
// protocol.CodeFeatureNotEnabled.
func (l Level) Require(f Feature) error {
	if l >= f.Level {
		return nil
	}
	return fmt.Errorf("%s needs feature level %d, but the data is at level %d: upgrade every node, then run \"mortarmq cluster finalize\": %w",
		f.Name, f.Level, l, protocol.CodeFeatureNotEnabled)
}
