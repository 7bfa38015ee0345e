package corndogs

import "sync"

// How many distinct warnings a client logs.
const maxWarnings = 1000

// warnings holds the texts that a client and its workers have logged.
type warnings struct {
	mu    sync.Mutex
	texts map[string]bool
}

func (w *warnings) add(text string) (isNew bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.texts == nil {
		w.texts = map[string]bool{}
	}
	if isNew = !w.texts[text] && len(w.texts) < maxWarnings; isNew {
		w.texts[text] = true
	}
	return isNew
}

func (c *Client) warnOnce(texts ...string) {
	for _, text := range texts {
		if c.warned != nil && c.warned.add(text) {
			c.log().Warn(text)
		}
	}
}
