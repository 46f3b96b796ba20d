package main

import "testing"

func TestParseRate_RoundsDownAndGuessesNoUnit(t *testing.T) {
	for text, want := range map[string]int{
		"0": 0, "0/s": 0, "10/s": 600, "010/s": 600, " 30 / Min": 30, "0.5/s": 30, "120/h": 2, "100000/s": 6_000_000,
	} {
		if got, rounded, ok := parseRate(text); !ok || rounded || got != want {
			t.Errorf("%q: got %d, %t; want %d", text, got, ok, want)
		}
	}
	for text, want := range map[string]int{"1000/h": 16, "119/h": 1, "1.5/m": 1, "0.33/s": 19} {
		if got, rounded, ok := parseRate(text); !ok || !rounded || got != want {
			t.Errorf("%q: got %d, %t, %t; want it rounded to %d", text, got, rounded, ok, want)
		}
	}
	for _, text := range []string{"", "10", "-1/s", "0.5/m", "1/h", "1.000/s", "1,000/s", "10/ms", "100001/s", "1e99/s"} {
		if got, _, ok := parseRate(text); ok {
			t.Errorf("%q is accepted as %d", text, got)
		}
	}
}
