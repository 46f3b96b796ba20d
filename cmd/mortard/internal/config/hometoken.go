package config

import "fmt"

// maxHomeTokens allows for the old and the new token while one replaces the other.
const maxHomeTokens = 2

// CheckHomeTokens checks the content of home_token_file. An error continues the file's path.
func CheckHomeTokens(tokens []string) error {
	valid := len(tokens) >= 1 && len(tokens) <= maxHomeTokens
	for _, token := range tokens {
		valid = valid && len(token) >= minSecret && len(token) <= maxSecret
	}
	if !valid {
		return fmt.Errorf("must hold one token of %d to %d bytes, or two while you replace it, "+
			"the same in all replica groups (openssl rand -hex 32)", minSecret, maxSecret)
	}
	return nil
}
