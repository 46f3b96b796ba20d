package stat

import "strconv"

// IDString is an id for JSON readers whose numbers lose digits above 2^53. It is empty for 0, which stands for none.
func IDString(id uint64) string {
	if id == 0 {
		return ""
	}
	return strconv.FormatUint(id, 10)
}
