package textio

import (
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"os"
)

// Limits on the size of files, in bytes.
const (
	MaxFileSize   = 16 << 20 // configuration and PEM files
	MaxSecretSize = 1 << 20  // token and secret files
)

// ErrTooLarge means that a file or a line exceeds its limit.
var ErrTooLarge = errors.New("too large")

// ReadFile reads a text file of at most MaxFileSize bytes and returns it as Decode does. Errors name the file.
func ReadFile(path string) ([]byte, error) {
	raw, err := readRaw(path, MaxFileSize)
	if err != nil {
		return nil, err
	}
	text, err := Decode(raw)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	return text, nil
}

// ReadRawSecret reads a file of at most MaxSecretSize bytes, byte for byte. Errors name the file.
func ReadRawSecret(path string) ([]byte, error) { return readRaw(path, MaxSecretSize) }

// readRaw counts what it reads instead of trusting the file's size, which pipes and devices do not have.
func readRaw(path string, limit int) ([]byte, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	raw, err := io.ReadAll(io.LimitReader(f, int64(limit)+1))
	if err != nil {
		return nil, err
	}
	if len(raw) > limit {
		return nil, fmt.Errorf("%s is %w: the limit is %d MiB; check that it is the right file", path, ErrTooLarge, limit>>20)
	}
	return raw, nil
}

// LoadKeyPair is tls.LoadX509KeyPair with both files read by ReadFile.
func LoadKeyPair(certFile, keyFile string) (tls.Certificate, error) {
	cert, err := ReadFile(certFile)
	if err != nil {
		return tls.Certificate{}, err
	}
	key, err := ReadFile(keyFile)
	if err != nil {
		return tls.Certificate{}, err
	}
	return tls.X509KeyPair(cert, key)
}
