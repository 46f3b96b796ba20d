//go:build race

package spreadread

const raceEnabled = true
