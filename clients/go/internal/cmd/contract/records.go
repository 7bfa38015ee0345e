package main

import (
	"context"
	"log/slog"
	"os"

	corndogs "github.com/catalystcommunity/corndogs/clients/go"
)

var recordLogger = slog.New(corndogs.NewJSONHandler(os.Stderr, &slog.HandlerOptions{
	Level: slog.LevelInfo,
	ReplaceAttr: func(_ []string, attr slog.Attr) slog.Attr {
		if attr.Key == "password" {
			attr.Value = slog.StringValue("***")
		}
		return attr
	},
}))

type unprintable struct{}

func (unprintable) MarshalJSON() ([]byte, error) { panic("cannot be printed") }

// logRecord is the step log_record.
func logRecord(ctx context.Context, name string) {
	switch name {
	case "suppressed":
		recordLogger.DebugContext(ctx, "hidden")
	case "masked":
		recordLogger.InfoContext(ctx, "signed in", "password", "hunter2")
	case "fields":
		recordLogger.ErrorContext(ctx, "payment declined", "order", 4711, "code", "card_expired")
	case "unprintable":
		recordLogger.InfoContext(ctx, "odd value", "value", unprintable{})
	}
}
