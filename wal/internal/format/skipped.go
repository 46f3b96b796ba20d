package format

import "fmt"

const skippedLogNameFormat = "log-skipped-%d-%d"

// SkippedName returns the name of an empty marker file in a journal's directory. The marker says that the ledger or
// metadata log lacks records up to position because a journal was lost, and that the log continues after the snapshot
// that covers them.
func SkippedName(kind StreamKind, position uint64) string {
	return fmt.Sprintf(skippedLogNameFormat, kind, position)
}

// ParseSkippedName reverses SkippedName.
func ParseSkippedName(name string) (kind StreamKind, position uint64, ok bool) {
	_, err := fmt.Sscanf(name, skippedLogNameFormat, &kind, &position)
	return kind, position, err == nil && (kind == Ledger || kind == Metadata) && SkippedName(kind, position) == name
}
