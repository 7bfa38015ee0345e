package corndogs

import (
	"fmt"
	"slices"

	"github.com/catalystcommunity/corndogs/clients/go/internal/wire"
)

// keyUsers outlasts a key's tasks, because in place, each has usually finished before the next submit.
type keyUsers struct {
	holder *recordedTask
	// The metadata of the last submit.
	last map[string]string
}

// duplicateOf returns the task that a server would return instead of creating one: the live holder of the unique key,
// or an earlier task of the same batch.
func (p *inPlace) duplicateOf(request *wire.Submit, batch []*wire.Task) *wire.Task {
	p.mu.Lock()
	defer p.mu.Unlock()
	users := p.byKey[keyOf(request)]
	if users == nil || p.worker == nil || p.byUUID[request.UUID] != nil {
		return nil
	}
	holder := users.holder
	if !holder.holdsKey() && !slices.ContainsFunc(batch, func(task *wire.Task) bool { return task.UUID == holder.Task.UUID }) {
		return nil
	}
	if request.UniqueMode != "" {
		p.warn(request.Metadata[functionKey] + ": Replace and Debounce have no effect in place, so each submit runs immediately")
		return nil
	}
	p.warnIfColliding(request, holder.Task.Metadata)
	if holder.hasDuplicate = true; request.UUID != "" {
		// A join may list this uuid as a part.
		p.byUUID[request.UUID] = holder
	}
	return holder.Task
}

// recordKey follows each new task. The caller must hold the lock.
func (p *inPlace) recordKey(request *wire.Submit, added *recordedTask) {
	if request.UniqueKey == "" {
		return
	}
	users := p.byKey[keyOf(request)]
	if users == nil {
		p.byKey[keyOf(request)] = &keyUsers{added, request.Metadata}
		return
	}
	isHeld := users.holder.holdsKey()
	if !p.warnIfColliding(request, users.last) && (p.worker == nil || isHeld && request.UniqueMode == "") {
		p.warn(request.Metadata[functionKey] + ": a live task has the same unique key, so a server would keep only one of the two")
	}
	if users.last = request.Metadata; !isHeld {
		users.holder = added
	}
}

func (p *inPlace) warnIfColliding(request *wire.Submit, earlier map[string]string) (collides bool) {
	if collides = collide(request.Metadata, earlier); collides {
		p.warn(fmt.Sprintf("the functions %q and %q used the same unique key in queue %q, so a server would run only one of them; %s",
			request.Metadata[functionKey], earlier[functionKey], request.Queue, collisionRemedy))
	}
	return collides
}

// passKeyOn lets a next task of any function continue under the key of the task that ends.
func (p *inPlace) passKeyOn(ending *wire.Submit, complete wire.Complete) {
	p.mu.Lock()
	defer p.mu.Unlock()
	hasKey := func(next *wire.Submit) bool { return next != nil && keyOf(next) == keyOf(ending) }
	if users := p.byKey[keyOf(ending)]; users != nil && (hasKey(complete.NextTask) || slices.ContainsFunc(complete.FurtherTasks, hasKey)) {
		users.last = nil
	}
}

// CheckChild implements memory.Host.
func (p *inPlace) CheckChild(name string, child *wire.Submit) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	users := p.byKey[keyOf(child)]
	if users == nil || child.UniqueMode != "" || !users.holder.holdsKey() || !collide(child.Metadata, users.holder.Task.Metadata) {
		return nil
	}
	return wire.Errorf(wire.InvalidArgument, "the child %q has the unique key of a task of the function %q, whose result it would get; %s",
		name, users.holder.Task.Metadata[functionKey], collisionRemedy)
}
