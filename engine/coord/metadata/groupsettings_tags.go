package metadata

import (
	"fmt"
	"slices"
	"strings"
	"unicode"

	"github.com/mortarmq/mortarmq/internal/batch"
	"github.com/mortarmq/mortarmq/protocol"
)

// Bounds of a tag filter. Even with every byte escaped, the settings stay within maxSettingsLen.
const (
	MaxFilterTags  = 64
	MaxFilterBytes = 1024
)

// normalizeTags validates the tags of a filter and returns them sorted and distinct.
func normalizeTags(tags []string) ([]string, error) {
	tags = slices.Compact(slices.Sorted(slices.Values(tags)))
	size := 0
	for _, tag := range tags {
		size += len(tag)
		switch {
		case tag == "" || len(tag) > batch.MaxTagLen:
			return nil, fmt.Errorf("tags has a tag of %d bytes: use 1 to %d", len(tag), batch.MaxTagLen)
		case strings.ContainsFunc(tag, isInvalidTagRune):
			return nil, fmt.Errorf("tags has %.64q: use valid UTF-8 without control characters", tag)
		}
	}
	if len(tags) > MaxFilterTags || size > MaxFilterBytes {
		return nil, fmt.Errorf("tags has %d tags with %d bytes: the limit is %d tags and %d bytes", len(tags), size, MaxFilterTags, MaxFilterBytes)
	}
	return tags, nil
}

// CheckNewTags refuses tags that look like RocketMQ subscription expressions ("*" or "a||b"), or like the pieces of a
// list that was split at its commas (" b"). Tags are matched exactly, so the group would skip the messages that it is
// meant to get. stored lists the tags that the group already has, which stay allowed. The error wraps
// protocol.CodeGroupExistsMismatch.
func CheckNewTags(tags, stored []string) error {
	for _, tag := range tags {
		var advice string
		switch {
		case slices.Contains(stored, tag):
			continue
		case strings.TrimSpace(tag) == "*":
			advice = "to get every message, give the group no tags"
		case strings.Contains(tag, "||"):
			advice = `list the tags one by one, as in --tags a,b or ["a","b"]`
		case strings.TrimSpace(tag) != tag:
			advice = "remove the space around it, and separate the tags of --tags with commas only"
		default:
			continue
		}
		return fmt.Errorf("group settings: tags has %.64q, but a tag must match exactly: %s: %w",
			tag, advice, protocol.CodeGroupExistsMismatch)
	}
	return nil
}

// isInvalidTagRune reports whether r is not allowed in a filter. That includes U+FFFD, because JSON decoding turns
// invalid UTF-8 into it, and the filter would then skip the messages that it was meant to match.
func isInvalidTagRune(r rune) bool { return unicode.IsControl(r) || r == unicode.ReplacementChar }

// appendTags appends tags as a JSON list. It does not use encoding/json, because the stored form must not depend on the
// Go version.
func appendTags(dst []byte, tags []string) []byte {
	for i, tag := range tags {
		dst = append(dst, "[,"[min(i, 1)], '"')
		for _, b := range []byte(tag) {
			if b == '"' || b == '\\' {
				dst = append(dst, '\\')
			}
			dst = append(dst, b)
		}
		dst = append(dst, '"')
	}
	return append(dst, ']')
}
