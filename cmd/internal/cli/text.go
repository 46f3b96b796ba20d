package cli

import (
	"bytes"
	"encoding/json"
	"fmt"
	"strings"
)

// JSON encodes v as one line, without escaping HTML.
func JSON(v any) ([]byte, error) {
	var b bytes.Buffer
	enc := json.NewEncoder(&b)
	enc.SetEscapeHTML(false)
	err := enc.Encode(v)
	return b.Bytes(), err
}

// Count returns n followed by a noun, in the plural if needed.
func Count(n int, what string) string {
	if n == 1 {
		return "1 " + what
	}
	return fmt.Sprintf("%d %ss", n, what)
}

// Bytes formats a size with a binary unit.
func Bytes(n uint64) string {
	const unit = 1024
	if n < unit {
		return fmt.Sprintf("%d B", n)
	}
	v, suffix := float64(n)/unit, 0
	for v >= unit && suffix < len("KMGTP")-1 {
		v /= unit
		suffix++
	}
	return fmt.Sprintf("%.1f %ciB", v, "KMGTP"[suffix])
}

const progressBarWidth = 24

// ProgressBar draws done out of total, with the percentage.
func ProgressBar(done, total uint64) string {
	share := 0.0
	if total > 0 {
		share = min(float64(done)/float64(total), 1)
	}
	filled := int(share * progressBarWidth)
	return fmt.Sprintf("[%s%s] %3d%%",
		strings.Repeat("#", filled), strings.Repeat("-", progressBarWidth-filled), int(share*100))
}
