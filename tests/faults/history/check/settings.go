package check

import (
	"fmt"
	"slices"
)

// valuesSince returns the values that a setting may have had at t or later. A request with an unknown outcome may take
// effect at any time.
func valuesSince(changes []Change, s Setting, t Time) (values []string) {
	var current []string
	for _, c := range changes {
		switch {
		case c.Setting != s:
		case c.Told != 0 && c.Told <= t:
			current = []string{c.Value}
		default:
			values = append(values, c.Value)
		}
	}
	return append(values, current...)
}

// CheckSettings requires all views of a setting to agree, on a value that the changes allow. Replica groups converge
// in the background, so a recorder calls it until it finds nothing.
func CheckSettings(changes []Change, views []View) (violations []Violation) {
	first := map[Setting]View{}
	for _, v := range views {
		other, seen := first[v.Setting]
		if !seen {
			first[v.Setting] = v
		}
		text := fmt.Sprintf("%s reports %s = %s", v.Source, v.Setting, v.Value)
		allowed := valuesSince(changes, v.Setting, endOfTime)
		if len(allowed) > 0 && !slices.Contains(allowed, v.Value) {
			text += fmt.Sprintf(", but clients were told %v", allowed)
		} else if seen && other.Value != v.Value {
			text += fmt.Sprintf(", and %s %s", other.Source, other.Value)
		} else {
			continue
		}
		violations = append(violations, Violation{Settings, text})
	}
	return violations
}

func (s Setting) String() string {
	if s.Group == "" {
		return s.Name
	}
	return s.Name + " of " + s.Group
}
