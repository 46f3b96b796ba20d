package config

import (
	"fmt"
	"strings"
	"unicode"
	"unicode/utf8"
)

const maxRackBytes = 255

// checkRack refuses a name that would not match a client's, for a reason that nobody could see.
func (c *Config) checkRack() []error {
	invisible := func(r rune) bool { return !unicode.IsPrint(r) }
	switch {
	case len(c.Rack) > maxRackBytes:
		return []error{fmt.Errorf("rack has %d bytes: use at most %d", len(c.Rack), maxRackBytes)}
	case !utf8.ValidString(c.Rack) || strings.ContainsFunc(c.Rack, invisible) || strings.TrimSpace(c.Rack) != c.Rack:
		return []error{fmt.Errorf("rack is %q: use printable text without a space at either end", c.Rack)}
	}
	return nil
}
