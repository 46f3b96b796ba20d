package loopwatch

import (
	"fmt"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
)

// maxStackBytes bounds the result of Stacks.
const maxStackBytes = 4 << 10

// Stacks returns the distinct stacks that contain the loop's Frame, innermost call first. They include a goroutine that
// runs the loop's turn inline. It walks all goroutines without stopping them for long, and is meant for rare use.
func (l Loop) Stacks() string {
	var records []runtime.StackRecord
	n, ok := runtime.GoroutineProfile(nil)
	for !ok {
		records = make([]runtime.StackRecord, n+n/4+16)
		n, ok = runtime.GoroutineProfile(records)
	}
	seen := map[runtime.StackRecord]bool{}
	var stacks []string
	for _, r := range records[:n] {
		if seen[r] {
			continue
		}
		seen[r] = true
		if text := describe(r.Stack()); strings.Contains(text, l.Frame) {
			stacks = append(stacks, text)
		}
	}
	// The deepest stack is the likeliest to be the cause, and must survive the cut.
	slices.SortStableFunc(stacks, func(a, b string) int { return len(b) - len(a) })
	text := strings.Join(stacks, " | ")
	return text[:min(len(text), maxStackBytes)]
}

func describe(stack []uintptr) string {
	var calls []string
	frames := runtime.CallersFrames(stack)
	for more := len(stack) > 0; more; {
		var f runtime.Frame
		f, more = frames.Next()
		if name := f.Function[strings.LastIndexByte(f.Function, '/')+1:]; !strings.HasPrefix(name, "runtime.") {
			calls = append(calls, fmt.Sprintf("%s (%s:%d)", name, filepath.Base(f.File), f.Line))
		}
	}
	return strings.Join(calls, " < ")
}
