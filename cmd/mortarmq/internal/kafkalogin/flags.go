package kafkalogin

import (
	"log/slog"
	"os"
	"strings"

	"github.com/spf13/cobra"

	"github.com/mortarmq/mortarmq/cmd/internal/cli"
	"github.com/mortarmq/mortarmq/cmd/internal/exit"
	"github.com/mortarmq/mortarmq/internal/credfile"
)

// Flags describe the connection to a broker that does not share the token and the TLS settings of other commands.
type Flags struct {
	// name is that of the flag with the addresses. The names of the others start with it.
	name                          string
	addrs                         string
	tls                           bool
	ca, cert, key                 string
	mechanism, user, passwordFile string
}

// AddFlags gives a command the flag with a name and a usage text for the addresses, and the flags for TLS and SASL.
func AddFlags(c *cobra.Command, name, usage string) *Flags {
	f, set := &Flags{name: name}, c.Flags()
	set.StringVar(&f.addrs, name, "", usage)
	set.BoolVar(&f.tls, name+"-tls", false, "connect to Kafka with TLS")
	set.StringVar(&f.ca, name+"-tls-ca", "", "use TLS for Kafka and trust the CAs in this PEM `file`")
	set.StringVar(&f.cert, name+"-tls-cert", "", "use TLS for Kafka and present the certificate in this PEM `file`")
	set.StringVar(&f.key, name+"-tls-key", "", "PEM `file` with the private key for "+f.flag("tls-cert"))
	set.StringVar(&f.mechanism, name+"-sasl", "",
		"log in to Kafka with this `mechanism`: plain, scram-sha-256 or scram-sha-512")
	set.StringVar(&f.user, name+"-user", "", "the user `name` for "+f.flag("sasl"))
	set.StringVar(&f.passwordFile, name+"-password-file", "",
		"read the password for "+f.flag("sasl")+" from this `file` (or set "+f.passwordVariable()+")")
	cli.CompleteFlag(c, name+"-sasl", cli.Choices(saslPlain, saslScram256, saslScram512))
	return f
}

// Addrs returns the addresses as they were given.
func (f *Flags) Addrs() string { return f.addrs }

func (f *Flags) flag(suffix string) string { return "--" + f.name + "-" + suffix }

func (f *Flags) passwordVariable() string { return "MORTAR_" + strings.ToUpper(f.name) + "_PASSWORD" }

// Login checks the flags and opens their files. side names the broker in errors.
func (f *Flags) Login(side string, log *slog.Logger) (l Login, err error) {
	l = Login{side: side, flag: "--" + f.name, addrs: f.addrs, mechanism: strings.ToLower(f.mechanism), user: f.user}
	l.advice = l.flag + ", " + f.flag("tls") + " and " + f.flag("sasl")
	l.tls, err = f.openTLS(log)
	if err != nil {
		return l, err
	}
	switch l.mechanism {
	case saslPlain, saslScram256, saslScram512:
	case "":
		if f.user != "" || f.passwordFile != "" {
			return l, exit.Usagef("%s and %s need %s", f.flag("user"), f.flag("password-file"), f.flag("sasl"))
		}
		return l, nil
	default:
		return l, exit.Usagef("%s is %q: use plain, scram-sha-256 or scram-sha-512", f.flag("sasl"), f.mechanism)
	}
	l.password, err = f.openPassword(log)
	if err == nil && (f.user == "" || l.password() == "") {
		err = exit.Usagef("%s needs %s, and a password in %s or %s",
			f.flag("sasl"), f.flag("user"), f.flag("password-file"), f.passwordVariable())
	}
	return l, err
}

func (f *Flags) openPassword(log *slog.Logger) (func() string, error) {
	if f.passwordFile == "" {
		return func() string { return strings.TrimRight(os.Getenv(f.passwordVariable()), "\r\n") }, nil
	}
	file, err := credfile.OpenSecret(credfile.Source{Name: f.flag("password-file"), Path: f.passwordFile}, nil, log)
	if err != nil {
		return nil, exit.Usagef("%w", err)
	}
	return file.Current, nil
}

// openTLS returns nil if TLS is off.
func (f *Flags) openTLS(log *slog.Logger) (*credfile.ClientTLS, error) {
	if !f.tls && f.ca == "" && f.cert == "" && f.key == "" {
		return nil, nil
	}
	files, err := credfile.OpenClientTLS(
		credfile.Source{Name: f.flag("tls-ca"), Path: f.ca},
		credfile.Source{Name: f.flag("tls-cert"), Path: f.cert},
		credfile.Source{Name: f.flag("tls-key"), Path: f.key}, log)
	if err != nil {
		return nil, exit.Usagef("%w", err)
	}
	return files, nil
}
