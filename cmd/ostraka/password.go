package main

import (
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"unicode"

	"github.com/spf13/pflag"
	"golang.org/x/term"
)

// passwordVariable holds the password of --user. No flag or configuration file does, since others can read those.
const passwordVariable = "OSTRAKA_PASSWORD"

const (
	passwordBytesMax = 1024
	// passwordFileBytesMax leaves room for line ends.
	passwordFileBytesMax = 2 * passwordBytesMax
)

// userFlag is the value of --user. It leads applyPassword to the command's security.
type userFlag struct {
	pflag.Value
	security *security
}

// applyPassword gives a client command the password in the environment, unless its user has a certificate: a shell may
// hold one user's password and run another's commands.
func applyPassword(flags *pflag.FlagSet, lookupEnv func(string) (string, bool)) (err error) {
	f := flags.Lookup(flagUser)
	if f == nil {
		return nil
	}
	user, ok := f.Value.(userFlag)
	if !ok {
		return nil
	}
	if user.security.hasCertificate() {
		return user.security.checkUser()
	}
	switch text, _ := lookupEnv(passwordVariable); {
	case text != "":
		if user.security.password, err = cleanPassword(text); err != nil {
			return usagef("%s: %w", passwordVariable, err)
		}
	case user.security.user != "" && user.security.certsDir == "":
		return usagef("user %.80q needs a password in %s, or a certificate from --%s", user.security.user,
			passwordVariable, flagCertsDir)
	}
	return nil
}

func (s *security) hasCertificate() bool {
	_, err := os.Stat(s.files().Cert)
	return s.cert != "" || err == nil
}

// cleanPassword returns the password in a text as editors, `echo` and secret stores leave it: without a byte order mark
// or line ends after it. Spaces count. Its errors never quote the text.
func cleanPassword(text string) (string, error) {
	password := strings.TrimRight(strings.TrimPrefix(text, "\ufeff"), "\r\n")
	switch {
	case password == "":
		return "", errors.New("the password is empty")
	case len(password) > passwordBytesMax:
		return "", fmt.Errorf("the password is longer than %d bytes", passwordBytesMax)
	case strings.Contains(password, "\x00"):
		return "", errors.New("the password has NUL bytes: if it is UTF-16, save it as UTF-8")
	case strings.ContainsAny(password, "\r\n"):
		return "", errors.New("the password has more than one line")
	case strings.ContainsFunc(password, unicode.IsControl):
		return "", errors.New("the password has a control character, such as a tab or an arrow key")
	}
	return password, nil
}

// terminalInput returns stdin if it is a terminal, and otherwise nil.
func (a *app) terminalInput() *os.File {
	if f, ok := a.in.(*os.File); ok && term.IsTerminal(int(f.Fd())) {
		return f
	}
	return nil
}

// readNewPassword reads a password from stdin. On a terminal it asks twice, without echo.
func (a *app) readNewPassword(user string) (string, error) {
	read := a.readPipedPassword
	if terminal := a.terminalInput(); terminal != nil {
		read = func() (string, error) { return a.askPassword(terminal, user) }
	}
	text, err := read()
	if err != nil {
		return "", err
	}
	password, err := cleanPassword(text)
	if err != nil {
		return "", usagef("%w", err)
	}
	return password, nil
}

func (a *app) readPipedPassword() (string, error) {
	in := a.stdin()
	defer in.Close()
	text, err := readText(in, passwordFileBytesMax)
	if err != nil {
		return "", fmt.Errorf("the password on stdin: %w", err)
	}
	return string(text), nil
}

// askPassword stays in raw mode from before the first prompt until after the second, so that nothing typed is shown.
func (a *app) askPassword(terminal *os.File, user string) (string, error) {
	state, err := term.MakeRaw(int(terminal.Fd()))
	if err != nil {
		return "", err
	}
	defer term.Restore(int(terminal.Fd()), state)
	in, out := a.stdin(), unescaped(a.err)
	defer in.Close()
	editor := term.NewTerminal(struct {
		io.Reader
		io.Writer
	}{in, out}, "")
	var typed [2]string
	for i, prompt := range []string{"New password for " + printable([]byte(user)) + ": ", "Repeat it: "} {
		if typed[i], err = editor.ReadPassword(prompt); err != nil { // Ctrl-C and Ctrl-D too
			fmt.Fprint(out, "\r\n")
			return "", hintedError{errors.New("no password was entered"), "nothing was changed"}
		}
	}
	if typed[0] != typed[1] {
		return "", hintedError{errors.New("the two passwords differ"), "nothing was changed; try again"}
	}
	return typed[0], nil
}
