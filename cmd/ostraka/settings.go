package main

import (
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"os"
	"slices"
	"strconv"
	"strings"

	"github.com/BurntSushi/toml"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
)

// A setting is a flag that the environment and the configuration file can set too. Flags that only make sense on one
// command line (--json, --limit) are not settings.
const settingMark = "ostraka-setting"

// flagConfig names the configuration file. It is the one setting that the file cannot set.
const flagConfig = "config"

// settings marks flags as settings and adds --config.
func settings(flags *pflag.FlagSet, names ...string) {
	if flags.Lookup(flagConfig) == nil {
		flags.String(flagConfig, "", "read settings from this TOML `file`, whose keys are flag names")
	}
	for _, name := range append(names, flagConfig) {
		if err := flags.SetAnnotation(name, settingMark, nil); err != nil {
			panic(err) // no such flag: a bug in this program
		}
	}
}

func isSetting(f *pflag.Flag) bool {
	_, marked := f.Annotations[settingMark]
	return marked
}

// variable is a setting's name in the environment: data-dir is OSTRAKA_DATA_DIR.
func variable(name string) string {
	return "OSTRAKA_" + strings.ToUpper(strings.ReplaceAll(name, "-", "_"))
}

// fileKeys returns the keys that cmd or any command below it reads from a configuration file, sorted.
func fileKeys(cmd *cobra.Command) (names []string) {
	cmd.Flags().VisitAll(func(f *pflag.Flag) {
		if isSetting(f) && f.Name != flagConfig {
			names = append(names, f.Name)
		}
	})
	for _, sub := range cmd.Commands() {
		names = append(names, fileKeys(sub)...)
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// applySettings sets what the command line left out from the environment, or else from the configuration file. One file
// serves all commands: keys in known that are not among flags are skipped, and returned. A mistake does not keep the
// other settings from being applied, so that it can be reported in the log format that they ask for.
func applySettings(flags *pflag.FlagSet, known []string, lookupEnv func(string) (string, bool)) ([]string, error) {
	if flags.Lookup(flagConfig) == nil {
		return nil, nil
	}
	failed := applyEnvironment(flags, lookupEnv)
	path := flags.Lookup(flagConfig).Value.String()
	if path == "" {
		return nil, failed
	}
	skipped, err := applyFile(flags, known, path)
	if err != nil && failed == nil {
		failed = usagef("configuration file %s: %w", path, err)
	}
	return skipped, failed
}

func applyEnvironment(flags *pflag.FlagSet, lookupEnv func(string) (string, bool)) (failed error) {
	flags.VisitAll(func(f *pflag.Flag) {
		name := variable(f.Name)
		if value, ok := lookupEnv(name); ok && isSetting(f) && !f.Changed {
			if err := setFlag(flags, f.Name, value); err != nil && failed == nil {
				failed = usagef("environment variable %s=%q: %w", name, value, err)
			}
		}
	})
	return failed
}

// setFlag sets a flag. Its error does not name the flag, which the user did not type.
func setFlag(flags *pflag.FlagSet, name, value string) error {
	err := flags.Set(name, value)
	if invalid, ok := errors.AsType[*pflag.InvalidValueError](err); ok {
		return invalid.Unwrap()
	}
	return err
}

func applyFile(flags *pflag.FlagSet, known []string, path string) (skipped []string, failed error) {
	file, failed := readConfig(path)
	for _, name := range slices.Sorted(maps.Keys(file)) {
		switch f := flags.Lookup(name); {
		case !slices.Contains(known, name):
			failed = errors.Join(failed, unknownKey(name, known))
		case f == nil || !isSetting(f):
			skipped = append(skipped, name)
		case !f.Changed:
			if err := setFlag(flags, name, file[name]); err != nil {
				failed = errors.Join(failed, fmt.Errorf("key %q = %q: %w", name, file[name], err))
			}
		}
	}
	if f := flags.Lookup(flagEndpoints); f != nil && !f.Changed && failed == nil {
		if endpoint := impliedEndpoint(file); endpoint != "" {
			failed = setFlag(flags, flagEndpoints, endpoint)
		}
	}
	return skipped, failed
}

func unknownKey(name string, known []string) error {
	plain := strings.ToLower(strings.ReplaceAll(name, "-", ""))
	for _, key := range known {
		if other := strings.ReplaceAll(key, "-", ""); len(plain) > 2 && len(other) > 2 &&
			(strings.HasPrefix(other, plain) || strings.HasPrefix(plain, other)) {
			return fmt.Errorf("unknown key %q: did you mean %q?", name, key)
		}
	}
	return fmt.Errorf("unknown key %q", name)
}

// impliedEndpoint is the address of the node that a file for server or dev describes; empty: the file names none.
func impliedEndpoint(file map[string]string) string {
	switch {
	case file["advertise"] != "":
		return file["advertise"]
	case file["listen"] != "":
		host, port, err := net.SplitHostPort(file["listen"])
		if err == nil && (host == "" || net.ParseIP(host).IsUnspecified()) {
			return net.JoinHostPort("127.0.0.1", port)
		}
		return file["listen"]
	case file["base-port"] != "":
		return net.JoinHostPort("127.0.0.1", file["base-port"])
	}
	return ""
}

// configBytesMax is far more than any configuration file holds.
const configBytesMax = 1 << 20

// readConfig returns a file's values as flags would take them, by flag name. With an error, it returns those that it
// could read.
func readConfig(path string) (map[string]string, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, errors.Unwrap(err) // the caller names the path
	}
	defer f.Close()
	text, err := readText(f, configBytesMax)
	if err != nil {
		return nil, err
	}
	var file map[string]any
	if err := toml.Unmarshal(text, &file); err != nil {
		return nil, err
	}
	var failed error
	values := make(map[string]string)
	for _, key := range slices.Sorted(maps.Keys(file)) {
		name := strings.ReplaceAll(key, "_", "-") // data_dir is TOML's usual style
		value, err := settingText(file[key])
		switch _, twice := values[name]; {
		case twice:
			failed = errors.Join(failed, fmt.Errorf("%q and %q are the same key", name, key))
		case err != nil:
			failed = errors.Join(failed, fmt.Errorf("key %q: %w", key, err))
		default:
			values[name] = value
		}
	}
	return values, failed
}

// settingText is a TOML value as a flag would take it.
func settingText(value any) (string, error) {
	switch v := value.(type) {
	case string, bool, int64:
		return fmt.Sprint(v), nil
	case float64:
		return strconv.FormatFloat(v, 'f', -1, 64), nil
	case []any:
		parts := make([]string, len(v))
		for i, element := range v {
			text, ok := element.(string)
			if !ok {
				return "", fmt.Errorf("a list must hold strings, not %v", element)
			}
			parts[i] = text
		}
		return strings.Join(parts, ","), nil
	case map[string]any:
		return "", errors.New("tables are not supported: put all keys at the top level")
	}
	return "", fmt.Errorf("expected a string, a number, a boolean or a list of strings, not %v", value)
}

// readText reads a whole text file of at most bytesMax as UTF-8.
func readText(r io.Reader, bytesMax int) ([]byte, error) {
	text, err := io.ReadAll(io.LimitReader(decodeText(r), int64(bytesMax)+1))
	if len(text) > bytesMax {
		return nil, fmt.Errorf("larger than %s", readableBytes(uint64(bytesMax)))
	}
	return text, err
}

// decodeText drops a byte order mark, and decodes UTF-16 that begins with one. Other bytes pass unchanged.
func decodeText(r io.Reader) io.Reader {
	return transform.NewReader(r, unicode.BOMOverride(transform.Nop))
}
