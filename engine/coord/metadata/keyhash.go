package metadata

import (
	"fmt"

	"github.com/mortarmq/mortarmq/protocol"
)

// KeyHashText returns the value of key_hash, or "" for the default.
func (s TopicSettings) KeyHashText() string {
	if s.KeyHash == protocol.KeyHashFNV1a {
		return ""
	}
	return s.KeyHash.String()
}

func (s *TopicSettings) fillKeyHashFromJSON(text *string) error {
	if text != nil && s.KeyHash.UnmarshalText([]byte(*text)) != nil {
		return fmt.Errorf("key_hash is %.32q: use fnv1a or murmur2", *text)
	}
	return nil
}

// CheckSameKeyHash returns an error if a declaration of the existing topic t names another hash than t has. settings
// may be nil. The error wraps protocol.CodeTopicExistsMismatch.
func (t *Topic) CheckSameKeyHash(settings *TopicSettings, named Patch) error {
	if settings == nil || named["key_hash"] == nil {
		return nil
	}
	return t.checkKeyHash(settings.KeyHash, protocol.CodeTopicExistsMismatch)
}

// checkKeyHash refuses any hash but t's own. Even an empty topic keeps it, because running producers have looked it up.
func (t *Topic) checkKeyHash(wanted protocol.KeyHash, code protocol.ErrorCode) error {
	if wanted == t.Settings.KeyHash {
		return nil
	}
	return fmt.Errorf("key_hash of topic %q is %v and cannot change to %v, because keys would move to other "+
		"partitions: leave it out, or create another topic: %w", t.Name, t.Settings.KeyHash, wanted, code)
}
