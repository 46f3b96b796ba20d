package credfile

import (
	"errors"
	"fmt"
	"log/slog"
	"strings"

	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/internal/textio"
)

// OpenSecret reads a token or password; see textio.DecodeSecret. check, which may be nil, refuses unusable content with
// an error that continues the file's path, such as "is too long". A nil log discards the reports of reloads.
func OpenSecret(s Source, check func(string) error, log *slog.Logger) (*File[string], error) {
	return open(format[string]{
		what: "token or password", reloaded: logevent.SecretReloaded, failed: logevent.SecretReloadFailed,
		read: textio.ReadRawSecret,
		parse: func(contents [][]byte, previous *string) (string, error) {
			secret, err := textio.DecodeSecret(contents[0])
			if err != nil {
				return "", fmt.Errorf("%s: %w", s.Path, err)
			}
			if previous != nil {
				err = checkReplacement(*previous, secret)
			}
			if err == nil && check != nil {
				err = check(secret)
			}
			if err != nil {
				return secret, fmt.Errorf("%s %w", s.Path, err)
			}
			return secret, nil
		},
	}, log, s)
}

// OpenTokens reads tokens that are separated by white space. check is as for OpenSecret, and must refuse an empty list.
func OpenTokens(s Source, check func(tokens []string) error, log *slog.Logger) (*File[[]string], error) {
	return open(format[[]string]{
		what: "token or password", reloaded: logevent.SecretReloaded, failed: logevent.SecretReloadFailed,
		read: textio.ReadRawSecret,
		parse: func(contents [][]byte, _ *[]string) ([]string, error) {
			text, err := textio.Decode(contents[0])
			if err != nil {
				return nil, fmt.Errorf("%s: %w", s.Path, err)
			}
			tokens := strings.Fields(string(text))
			if err := check(tokens); err != nil {
				return nil, fmt.Errorf("%s %w", s.Path, err)
			}
			return tokens, nil
		},
	}, log, s)
}

// OneLine is the check for a secret that is used as text.
func OneLine(secret string) error {
	if secret == "" || strings.Contains(secret, "\n") || !textio.IsText([]byte(secret)) {
		return errors.New("must have one line of UTF-8 text, with only the token or password")
	}
	return nil
}

// checkReplacement refuses what is evidently not a whole secret. A part of a random token looks like any other token.
func checkReplacement(previous, next string) error {
	switch {
	case next == "":
		return errors.New("is empty")
	case OneLine(previous) != nil:
		return nil // any bytes will do
	case hasJWTHeader(next) && isJWT(previous) && !isJWT(next):
		return errors.New("has only a part of a JWT")
	}
	return OneLine(next)
}

// hasJWTHeader reports whether token starts like a JSON object in base64.
func hasJWTHeader(token string) bool { return strings.HasPrefix(token, "eyJ") }

func isJWT(token string) bool {
	return hasJWTHeader(token) && strings.Count(token, ".") == 2 && !strings.HasSuffix(token, ".")
}
