package protocol

import (
	"errors"
	"strings"
)

// ErrInvalidGroupSettings matches the refusal of settings that no group can have. On the wire that has the same code as settings that
// differ from an existing group's, CodeGroupExistsMismatch, and a message that begins with "group settings: ".
var ErrInvalidGroupSettings = errors.New("invalid group settings")

// Is reports whether target is ErrInvalidGroupSettings and e is such a refusal.
func (e *Error) Is(target error) bool {
	return target == ErrInvalidGroupSettings && e.Code == CodeGroupExistsMismatch && strings.HasPrefix(e.Message, "group settings: ")
}
