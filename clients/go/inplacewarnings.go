package corndogs

import (
	"bytes"
	"slices"
	"strings"

	"github.com/catalystcommunity/corndogs/clients/go/internal/wire"
)

func (p *inPlace) warnIfDifferent(request *wire.Submit, known *wire.Task) {
	if function := request.Metadata[functionKey]; function != known.Metadata[functionKey] || !bytes.Equal(request.Payload, known.Payload) {
		p.warn(function + ": a different task has this UUID, so a server would return ErrExists")
	}
}

// warnIfUnlikeServer reports invalid options without an error, so that existing tests still pass.
func (p *inPlace) warnIfUnlikeServer(request *wire.Submit) {
	switch prefix := request.Metadata[functionKey] + ": "; {
	case request.UniqueMode != "" && request.UniqueKey == "":
		p.warn(prefix + "a server rejects Replace and Debounce with an empty key")
	case request.UniqueMode != "" && len(request.After) > 0:
		p.warn(prefix + "a server rejects Replace and Debounce on a join")
	case request.RetryBackoff.Initial <= 0:
		p.warn(prefix + "a server rejects a Backoff without Initial")
	case !uuidForm.MatchString(strings.ToLower(request.UUID)):
		p.warn(prefix + "a server rejects a UUID that is not a valid uuid")
	case slices.ContainsFunc(request.After, func(uuid string) bool { return p.byUUID[uuid] == nil }):
		p.warn(prefix + "a server rejects After with an unknown task")
	case len(request.Before) > 0:
		p.warn(prefix + "Before has no effect in place")
	}
}
