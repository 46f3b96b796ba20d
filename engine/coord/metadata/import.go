package metadata

import (
	"encoding/hex"
	"fmt"

	"github.com/mortarmq/mortarmq/internal/importwire"
	"github.com/mortarmq/mortarmq/protocol"
)

// importSettingKey is the JSON key of Import. Only the importer sets it, so errors do not offer it to users.
const importSettingKey = "import"

// Import is the setting that marks a topic as copied from Kafka with its original offsets. The partitions of such a
// topic may have gaps in their sequences. Only a new topic can get the setting, and it is never removed. All other
// topics have the zero value.
type Import struct {
	State  importwire.State
	Source importwire.Source
}

// Imported reports whether the topic was created by an import.
func (i *Import) Imported() bool { return i.State != importwire.NotImported }

// Copying reports whether the import is still running. Until it is finished, the topic accepts only imported records.
func (i *Import) Copying() bool { return i.State == importwire.Copying }

// ErrImportedShare is the error for turning an imported topic into a spread topic.
var ErrImportedShare = fmt.Errorf("an imported topic cannot be spread over replica groups: use another topic: %w",
	protocol.CodeSpreadTopic)

// checkChange checks that the import setting may change from i to the value to. The only change allowed is that of the
// state from copying to finished. The error wraps protocol.CodeInvalidTopic.
func (i *Import) checkChange(to Import) error {
	if to == *i || (i.Copying() && to == Import{importwire.Finished, i.Source}) {
		return nil
	}
	return fmt.Errorf("the setting import is given when a topic is created, and can only change from copying to "+
		"finished: leave it out, and use \"mortarmq import kafka\": %w", protocol.CodeInvalidTopic)
}

// importJSON is the JSON form of an Import. The topic id is in hexadecimal.
type importJSON struct {
	ClusterID string `json:"cluster_id"`
	State     string `json:"state"`
	TopicID   string `json:"topic_id"`
}

// Patch returns the value of the key "import" in a patch of the topic's settings.
func (i *Import) Patch() any { return i.toJSON() }

func (i *Import) toJSON() *importJSON {
	if !i.Imported() {
		return nil
	}
	return &importJSON{i.Source.ClusterID, i.State.String(), hex.EncodeToString(i.Source.TopicID[:])}
}

// fillImportFromJSON validates j and stores it in s.Import. j is nil if the topic has no import setting.
func (s *TopicSettings) fillImportFromJSON(j *importJSON) error {
	if j == nil {
		return nil
	}
	i := &s.Import
	switch j.State {
	case importwire.Copying.String():
		i.State = importwire.Copying
	case importwire.Finished.String():
		i.State = importwire.Finished
	default:
		return fmt.Errorf("import.state is %.64q: use copying or finished", j.State)
	}
	id, err := hex.DecodeString(j.TopicID)
	if err != nil || len(id) != len(i.Source.TopicID) {
		return fmt.Errorf("import.topic_id is %.64q: use 32 hexadecimal digits", j.TopicID)
	}
	i.Source = importwire.Source{ClusterID: j.ClusterID, TopicID: [16]byte(id)}
	return i.Source.Validate()
}
