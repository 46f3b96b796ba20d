package main

import (
	"fmt"
	"strings"
)

const progressBarWidth = 24

// progressBar draws done out of total, with the percentage.
func progressBar(done, total uint64) string {
	share := 0.0
	if total > 0 {
		share = min(float64(done)/float64(total), 1)
	}
	filled := int(share * progressBarWidth)
	return fmt.Sprintf("[%s%s] %3d%%", strings.Repeat("#", filled), strings.Repeat("-", progressBarWidth-filled), int(share*100))
}
