package main

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"os"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"google.golang.org/grpc/grpclog"
)

const (
	flagLogFormat = "log-format"
	logFormatText = "text"
	logFormatJSON = "json"
)

// logFlags are the logging settings of server and dev.
type logFlags struct{ level, format string }

func (l *logFlags) add(flags *pflag.FlagSet, level string) {
	flags.StringVar(&l.level, "log-level", level, "lowest `level` to log: debug, info, warn or error")
	flags.StringVar(&l.format, flagLogFormat, logFormatText, "`format` of the log on stderr: text or json")
}

// startLogging returns the logger that the flags ask for, and sends everything else that the process says to it.
func (a *app) startLogging(l logFlags) (*slog.Logger, error) {
	if l.format == logFormatJSON {
		a.jsonLog = newJSONLog(a.err)
	}
	var level slog.Level
	if err := level.UnmarshalText([]byte(l.level)); err != nil {
		return nil, usagef("--log-level is debug, info, warn or error, not %q", l.level)
	}
	var log *slog.Logger
	switch options := (&slog.HandlerOptions{Level: level}); l.format {
	case logFormatText:
		log = slog.New(slog.NewTextHandler(a.err, options))
	case logFormatJSON:
		log = slog.New(slog.NewJSONHandler(a.err, options))
	default:
		return nil, usagef("--log-format is text or json, not %q", l.format)
	}
	for _, key := range a.skippedKeys {
		if key != flagEndpoints && key != flagTimeout { // those are plainly for clients
			log.Warn("ignoring a configuration key that belongs to another command", "key", key)
		}
	}
	if a.adoptLogger != nil {
		a.adoptLogger(log)
	}
	return log, nil
}

func newJSONLog(w io.Writer) *slog.Logger { return slog.New(slog.NewJSONHandler(w, nil)) }

// adoptLogger makes libraries log to log. It must be called before gRPC is first used.
func adoptLogger(log *slog.Logger) {
	slog.SetDefault(log) // also takes over package log, which net/http writes to
	slog.SetLogLoggerLevel(slog.LevelWarn)
	// grpclog writes a line to the writer of its severity and to all lower ones.
	info, warnings, errs := io.Discard, io.Discard, io.Discard
	switch strings.ToLower(os.Getenv("GRPC_GO_LOG_SEVERITY_LEVEL")) {
	case "info":
		info = grpcLog{log}
	case "warning":
		warnings = grpcLog{log}
	default:
		errs = grpcLog{log}
	}
	grpclog.SetLoggerV2(grpclog.NewLoggerV2(info, warnings, errs))
}

// grpcLog turns lines of grpclog, "2026/01/02 15:04:05 ERROR: text", into log records.
type grpcLog struct{ log *slog.Logger }

func (g grpcLog) Write(line []byte) (int, error) {
	head, text, _ := strings.Cut(strings.TrimSpace(string(line)), ": ")
	level := slog.LevelError
	switch {
	case strings.HasSuffix(head, "INFO"):
		level = slog.LevelInfo
	case strings.HasSuffix(head, "WARNING"):
		level = slog.LevelWarn
	}
	g.log.Log(context.Background(), level, text, "component", "grpc")
	return len(line), nil
}

// logsJSON reports whether a command line asks for JSON logs, even one that could not be parsed. The flags that dev
// passes to its nodes count too.
func (a *app) logsJSON(cmd *cobra.Command, args []string) bool {
	f := cmd.Flags().Lookup(flagLogFormat)
	if f == nil {
		return false
	}
	if f.Changed {
		return f.Value.String() == logFormatJSON
	}
	flags := pflag.NewFlagSet("", pflag.ContinueOnError)
	flags.ParseErrorsAllowlist.UnknownFlags = true
	flags.SetOutput(io.Discard)
	format := flags.String(flagLogFormat, "", "")
	settings(flags, flagLogFormat)
	// Whatever is wrong here is reported by the real parser.
	_ = flags.Parse(slices.DeleteFunc(slices.Clone(args), func(arg string) bool { return arg == "--" }))
	_, _ = applySettings(flags, []string{flagLogFormat}, a.lookupEnv)
	return *format == logFormatJSON
}

// say prints a line for people to stderr. It is escaped even in a file: logs are read at terminals too.
func (a *app) say(format string, args ...any) {
	if a.jsonLog != nil {
		a.jsonLog.Info(fmt.Sprintf(format, args...))
		return
	}
	a.err.Write(appendEscaped(nil, fmt.Appendf(nil, format+"\n", args...)))
}
