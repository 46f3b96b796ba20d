// Package flagscan finds a flag in a command line that a parser has refused. Parsers stop at the first mistake, but a
// later flag may say how that mistake is to be reported.
package flagscan

import "strings"

// Last returns the value of the last --name or -name in args: the text after "=", or else the next argument.
func Last(args []string, name string) (value string, found bool) {
	for i, arg := range args {
		if arg == "--" {
			break
		}
		flag, text, hasValue := strings.Cut(arg, "=")
		if flag != "--"+name && flag != "-"+name {
			continue
		}
		if !hasValue && i+1 < len(args) {
			text = args[i+1]
		}
		value, found = text, true
	}
	return value, found
}
