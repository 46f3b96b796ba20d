package parse

import (
	"errors"
	"fmt"
	"strconv"
	"strings"
)

var errSize = errors.New("use a number of bytes, or a size such as 512KiB, 64MiB or 1.5GB")

var sizeUnits = map[string]int64{
	"b": 1, "byte": 1, "bytes": 1,
	"kb": 1e3, "mb": 1e6, "gb": 1e9, "tb": 1e12, "pb": 1e15,
	"kib": 1 << 10, "mib": 1 << 20, "gib": 1 << 30, "tib": 1 << 40, "pib": 1 << 50,
	"ki": 1 << 10, "mi": 1 << 20, "gi": 1 << 30, "ti": 1 << 40, "pi": 1 << 50,
}

// Size parses a number of bytes: a bare decimal integer, or a number with a unit in any case. KiB (or Ki) to PiB are powers
// of 1024 and kB to PB are powers of 1000. "64M" is an error, because programs disagree about which of the two it means.
// A fraction of a byte is rounded down, but never to 0.
func Size(s string) (uint64, error) {
	s = strings.TrimSpace(s)
	switch n, err := strconv.ParseUint(s, 10, 64); {
	case err == nil:
		return n, nil
	case errors.Is(err, strconv.ErrRange):
		return 0, ErrRange
	}
	number, name, rest := cutQuantity(s)
	if number == nil || rest != "" {
		return 0, errSize
	}
	if sizeUnits[strings.ToLower(name)+"ib"] != 0 {
		return 0, fmt.Errorf("the unit %s is ambiguous: use %[2]siB (powers of 1024) or %[2]sB (powers of 1000)", name, strings.ToUpper(name))
	}
	unit, known := sizeUnits[strings.ToLower(name)]
	n := scale(number, unit)
	switch {
	case !known, n.Sign() != number.Sign():
		return 0, errSize
	case !n.IsUint64():
		return 0, ErrRange
	}
	return n.Uint64(), nil
}
