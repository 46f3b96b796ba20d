package format

import "fmt"

const skippedFormat = "log-skipped-%d-%d"

// SkippedName names an empty file in a journal's directory. It says that a log lacks records up to a position because a
// journal was lost, and continues after the snapshot that covers them. Earlier releases ignore it when they start.
func SkippedName(kind StreamKind, position uint64) string {
	return fmt.Sprintf(skippedFormat, kind, position)
}

// ParseSkippedName reverses SkippedName.
func ParseSkippedName(name string) (kind StreamKind, position uint64, ok bool) {
	_, err := fmt.Sscanf(name, skippedFormat, &kind, &position)
	return kind, position, err == nil && (kind == Ledger || kind == Metadata) && SkippedName(kind, position) == name
}
