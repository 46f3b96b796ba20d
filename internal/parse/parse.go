// Package parse reads durations, sizes and times as people type them in flags and configuration files.
//
// An error says what to write instead. It does not repeat the input, so the caller adds the setting's name and value.
package parse

import (
	"errors"
	"math/big"
	"regexp"
)

// ErrRange means that a value is well formed but too large to represent.
var ErrRange = errors.New("the value is too large")

// quantity matches a number, with at most 40 digits on each side of the point, and its unit.
var quantity = regexp.MustCompile(`^(\d{1,40}(?:\.\d{0,40})?|\.\d{1,40}) *(\pL+) *`)

// cutQuantity splits a leading decimal number and its unit off s. The number is nil if s does not start with both.
func cutQuantity(s string) (number *big.Rat, unit, rest string) {
	m := quantity.FindStringSubmatch(s)
	if m == nil {
		return nil, "", s
	}
	number, _ = new(big.Rat).SetString(m[1])
	return number, m[2], s[len(m[0]):]
}

// scale returns number*unit, rounded down.
func scale(number *big.Rat, unit int64) *big.Int {
	n := new(big.Int).Mul(number.Num(), big.NewInt(unit))
	return n.Quo(n, number.Denom())
}
