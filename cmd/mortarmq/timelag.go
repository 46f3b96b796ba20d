package main

import "time"

// timeLag shows how long a group's oldest unfinished message has been due.
type timeLag struct {
	ms *int64 // nil if the broker does not report it
}

func (l timeLag) String() string {
	if l.ms == nil {
		return ""
	}
	d := time.Duration(*l.ms) * time.Millisecond
	if d >= time.Second {
		d = d.Round(time.Second)
	}
	return d.String()
}

// summaryLine returns a line for the overview of a group, or nothing if the lag is unknown.
func (l timeLag) summaryLine() string {
	if l.ms == nil {
		return ""
	}
	return "Time lag: " + l.String() + "\n"
}
