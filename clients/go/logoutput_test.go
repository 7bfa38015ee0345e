package corndogs

import (
	"context"
	"io"
	"log/slog"
	"testing"
)

func TestOutputHandlersReturnOnlyTheWritersError(t *testing.T) {
	reader, closed := io.Pipe()
	reader.Close()
	for out, want := range map[io.Writer]error{io.Discard: nil, closed: io.ErrClosedPipe} {
		for _, handler := range []slog.Handler{NewJSONHandler(out, nil), NewTextHandler(out, nil)} {
			if got := handler.WithGroup("g").WithAttrs([]slog.Attr{slog.Int("n", 1)}).Handle(context.Background(), slog.Record{}); got != want {
				t.Errorf("got %v, want %v", got, want)
			}
		}
	}
}
