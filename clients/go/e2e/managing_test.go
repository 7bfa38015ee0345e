package e2e

import (
	"context"
	"fmt"
	"testing"
	"time"

	corndogs "github.com/catalystcommunity/corndogs/clients/go"
	"github.com/catalystcommunity/corndogs/clients/go/corndogstest"
)

func TestAScheduleSubmitsItsTask(t *testing.T) {
	ctx, client := begin(t), corndogstest.Server(t)
	noted := make(chan number, 100)
	workOnNotes(t, client, func(_ context.Context, in number) error {
		noted <- in
		return nil
	})
	must(client.PutSchedule(ctx, corndogs.Schedule{Name: "often", Cron: "* * * * * *"}, note.With(number{5})))(t)
	equal(t, receive(t, noted), number{5})
	equal(t, must(client.GetSchedule(ctx, "often"))(t).Submitted > 0, true)
	is(t, client.DeleteSchedule(ctx, "often"), nil)
	is(t, client.DeleteSchedule(ctx, "often"), corndogs.ErrNotFound)
	is(t, errorOf(client.GetSchedule(ctx, "often")), corndogs.ErrNotFound)
	is(t, errorOf(client.RunSchedule(ctx, "often")), corndogs.ErrNotFound)
	is(t, errorOf(client.PutSchedule(ctx, corndogs.Schedule{Name: "odd", Cron: "soon"}, note.With(number{}))), corndogs.ErrInvalid)
}

func TestAPausedScheduleStaysPausedWhenItIsPutAgain(t *testing.T) {
	ctx, client := begin(t), corndogstest.Server(t)
	yearly := corndogs.Schedule{Name: "yearly", Cron: "@yearly", TimeZone: "Europe/Berlin", Missed: corndogs.MissedNone}
	put := must(client.PutSchedule(ctx, yearly, note.With(number{1})))(t)
	equal(t, []any{put.Schedule, put.Function, put.Next.IsZero()}, []any{yearly, "note", false})
	is(t, client.PauseSchedule(ctx, "yearly"), nil)
	equal(t, must(client.PutSchedule(ctx, yearly, note.With(number{2}, corndogs.MaxAttempts(3))))(t).Paused, true)
	is(t, client.ResumeSchedule(ctx, "yearly"), nil)
	equal(t, must(client.GetSchedule(ctx, "yearly"))(t).Paused, false)
	task := must(client.RunSchedule(ctx, "yearly"))(t)
	equal(t, []any{string(task.Payload), task.MaxAttempts}, []any{`{"n":2}`, 3})
	last := must(client.ScheduleOutcomes(ctx, "yearly"))(t)[0]
	equal(t, []any{last.UUID, last.IsManual, last.Status}, []any{task.UUID, true, corndogs.StatusWaiting})

	for n := range 101 {
		must(client.PutSchedule(ctx, corndogs.Schedule{Name: fmt.Sprint(n), Cron: "@yearly"}, note.With(number{})))(t)
	}
	equal(t, len(must(client.Schedules(ctx))(t)), 102)
}

func TestAnEmptySelectionOfStatusesChangesNoTask(t *testing.T) {
	ctx, client := begin(t), corndogstest.Server(t)
	must(note.Submit(ctx, client, number{}, corndogs.Queue("q")))(t)
	equal(t, must(client.CancelAll(ctx, corndogs.Filter{Queue: "q", Statuses: []string{}}))(t), 0)
	is(t, errorOf(client.CancelAll(ctx, corndogs.Filter{Queue: "q", UUID: ""})), corndogs.ErrInvalid)
	equal(t, must(client.CancelAll(ctx, corndogs.Filter{Queue: "q", Everything: true}))(t), 1)
}

func TestQueueSettings(t *testing.T) {
	ctx, client := begin(t), corndogstest.Server(t)
	backoff := corndogs.Backoff{Initial: time.Minute, Cap: time.Hour, Factor: 3}
	is(t, client.SetQueue(ctx, "q", corndogs.MaxInFlight(5), corndogs.MaxWaiting(1), corndogs.MaxClaimsPerSecond(9), corndogs.GroupBy("org"),
		corndogs.MaxInFlightPerGroup(2), corndogs.MaxWaitingPerGroup(7), corndogs.MaxBytes(1<<33), corndogs.DeadRetention(time.Hour),
		corndogs.Fair(true), corndogs.Weights(map[string]int64{"acme": 3}), corndogs.OrderBy("org", "user"), corndogs.DueOrder(true),
		corndogs.AcceptableWait(-1), corndogs.DefaultTimeout(time.Minute), corndogs.DefaultClaimTimeout(time.Second), corndogs.QueueTimeLimit(2*time.Hour),
		corndogs.DeadStopsOrder(true), corndogs.Retention(time.Hour), corndogs.DefaultMaxAttempts(4), corndogs.DefaultBackoff(backoff)), nil)
	is(t, client.PauseQueue(ctx, "q", 0, "repairs"), nil)
	must(note.Submit(ctx, client, number{}, corndogs.Queue("q")))(t)
	is(t, errorOf(note.Submit(ctx, client, number{}, corndogs.Queue("q"))), corndogs.ErrFull)
	want := corndogs.QueueInfo{
		Waiting: 1, Paused: true, PauseReason: "repairs", MaxInFlight: 5, MaxWaiting: 1, MaxClaimsPerSecond: 9, MaxInFlightPerGroup: 2,
		GroupBy: "org", Fair: true, Weights: map[string]int64{"acme": 3}, OrderBy: []string{"org", "user"}, DeadStopsOrder: true,
		Retention: time.Hour, DefaultMaxAttempts: 4, DefaultBackoff: backoff, MaxWaitingPerGroup: 7, RateLimit: 9, RateLimitPer: time.Second,
		Statuses: map[string]int64{corndogs.StatusWaiting: 1}, MaxBytes: 1 << 33, DeadRetention: time.Hour, DueOrder: true,
		AcceptableWait: -time.Second, DefaultTimeout: time.Minute, DefaultClaimTimeout: time.Second, TimeLimit: 2 * time.Hour,
	}
	equal(t, must(client.GetQueue(ctx, "q"))(t), want)
	size := must(client.GetQueueSize(ctx, "q"))(t)
	equal(t, size.LiveBytes > 0, true)
	equal(t, size.StoredBytes["tasks"], size.LiveBytes)

	is(t, client.ResumeQueue(ctx, "q"), nil)
	is(t, client.SetQueue(ctx, "q", corndogs.MaxInFlight(corndogs.Unlimited), corndogs.DeadStopsOrder(false), corndogs.OrderBy(), corndogs.DefaultBackoff(corndogs.Backoff{})), nil)
	want.Paused, want.PauseReason, want.MaxInFlight, want.OrderBy, want.DeadStopsOrder, want.DefaultBackoff = false, "", 0, nil, false, corndogs.Backoff{}
	equal(t, must(client.GetQueue(ctx, "q"))(t), want)
}

func TestARateLimitReplacesMaxClaimsPerSecond(t *testing.T) {
	ctx, client := begin(t), corndogstest.Server(t)
	is(t, client.SetQueue(ctx, "q", corndogs.MaxClaimsPerSecond(9)), nil)
	is(t, client.SetQueue(ctx, "q", corndogs.RateLimit(30, time.Minute)), nil)
	equal(t, must(client.GetQueue(ctx, "q"))(t), corndogs.QueueInfo{RateLimit: 30, RateLimitPer: time.Minute})
	is(t, client.SetQueue(ctx, "q", corndogs.RateLimit(corndogs.Unlimited, 0)), nil)
	equal(t, must(client.GetQueue(ctx, "q"))(t), corndogs.QueueInfo{})
}

func TestStageSettings(t *testing.T) {
	ctx, client := begin(t), corndogstest.Server(t)
	review := corndogs.Stage{
		Name: "review", MaxAttempts: 20, Backoff: corndogs.Backoff{Initial: time.Minute, Cap: time.Hour, Factor: 3},
		ClaimTimeout: time.Minute, TimeLimit: time.Second, AcceptableWait: time.Hour, MaxInFlight: 3,
		RateLimit: 5, RateLimitPer: time.Minute, MaxWait: 2 * time.Hour, AfterMaxWait: "lapsed", ReleasesKey: corndogs.On,
	}
	is(t, client.SetQueue(ctx, "q", corndogs.OrderBy("account")), nil)
	is(t, client.SetStage(ctx, "q", review), nil)
	is(t, client.SetStage(ctx, "q", corndogs.Stage{Name: "review", MaxAttempts: corndogs.Unlimited}), nil)
	review.MaxAttempts = 0
	equal(t, must(client.GetQueue(ctx, "q"))(t).Stages, []corndogs.Stage{review})
	is(t, client.SetStage(ctx, "q", corndogs.Stage{Name: "review", MaxWait: 7}), corndogs.ErrInvalid)
	is(t, client.SetStage(ctx, "q", corndogs.Stage{Name: "review", Clear: true}), nil)
	equal(t, len(must(client.GetQueue(ctx, "q"))(t).Stages), 0)

	is(t, client.SetLimit(ctx, corndogs.Limit{Name: "api", Amount: 5, Queues: []string{"q"}, Stage: "review"}), nil)
	equal(t, must(client.GetLimit(ctx, "api"))(t).Stage, "review")
}

func TestZeroAndEmptyValuesAreRejected(t *testing.T) {
	ctx, client := begin(t), corndogstest.Server(t)
	for _, setting := range []corndogs.QueueSetting{
		corndogs.MaxInFlight(0), corndogs.RateLimit(0, time.Minute), corndogs.DeadRetention(0), corndogs.DeadRetention(7),
		corndogs.PayloadRetention(corndogs.Unlimited),
	} {
		is(t, client.SetQueue(ctx, "q", setting), corndogs.ErrInvalid)
	}
	for _, limit := range []corndogs.Limit{{}, {Amounts: map[string]int64{"acme": 0}}, {Amount: 1, Queues: []string{}}} {
		limit.Name, limit.By = "calls", []string{"org"}
		is(t, client.SetLimit(ctx, limit), corndogs.ErrInvalid)
	}
	is(t, client.SetLimit(ctx, corndogs.Limit{Name: "calls", Amount: 1, By: []string{"org"}, UnlimitedKeys: []string{"acme"}}), nil)
	is(t, client.SetLimit(ctx, must(client.GetLimit(ctx, "calls"))(t).Limit), nil)
	equal(t, must(client.GetLimitUse(ctx, "calls", "acme"))(t).Amount, 0)
}

func TestLimitsAreSetChangedPausedAndRemoved(t *testing.T) {
	ctx, client := begin(t), corndogstest.Server(t)
	key := corndogs.LimitKey("a/b", "5%")
	limit := corndogs.Limit{Name: "tokens", Amount: 100, Per: time.Hour, By: []string{"org", "user"}, Queues: []string{"q"}, Unit: "tokens"}
	is(t, client.SetLimit(ctx, limit), nil)
	limit.Amounts = map[string]int64{key: 7}
	is(t, client.SetLimit(ctx, corndogs.Limit{Name: "tokens", Amounts: limit.Amounts}), nil)
	equal(t, must(client.GetLimit(ctx, "tokens"))(t).Limit, limit)
	is(t, errorOf(note.Submit(ctx, client, number{}, corndogs.Queue("q"), corndogs.Label("org", "a/b"), corndogs.Label("user", "5%"),
		corndogs.Cost("tokens", 8))), corndogs.ErrInvalid)

	is(t, client.PauseLimit(ctx, "tokens", key, time.Hour, "unpaid"), nil)
	use := must(client.GetLimit(ctx, "tokens"))(t).Uses[0]
	equal(t, []any{use.Key, use.PauseReason, use.PausedUntil.IsZero()}, []any{key, "unpaid", false})
	is(t, client.ResumeLimit(ctx, "tokens", key), nil)
	for _, use := range must(client.GetLimit(ctx, "tokens"))(t).Uses {
		equal(t, use.PausedUntil.IsZero(), true)
	}

	is(t, client.SetLimit(ctx, corndogs.Limit{Name: "tokens", Amount: -1}), nil)
	equal(t, must(client.Limits(ctx))(t)[0].Amount, 0)
	is(t, client.RemoveLimit(ctx, "tokens"), nil)
	is(t, client.RemoveLimit(ctx, "tokens"), corndogs.ErrNotFound)
	is(t, client.PauseLimit(ctx, "tokens", "", time.Hour, ""), corndogs.ErrNotFound)
}

func TestHandlersTellLimitsWhatTheyUsedAndPauseThem(t *testing.T) {
	ctx, client := begin(t), corndogstest.Server(t)
	is(t, client.SetLimit(ctx, corndogs.Limit{Name: "tokens", Amount: 1000, Per: time.Hour, By: []string{"org"}, Unit: "tokens"}), nil)
	workOnNotes(t, client, func(ctx context.Context, in number) error {
		if in.N == 429 {
			return fmt.Errorf("asking: %w", corndogs.Throttled(time.Hour, nil, "tokens"))
		}
		corndogs.JobFrom(ctx).Used("tokens", in.N)
		corndogs.JobFrom(ctx).Used("tokens", in.N)
		return nil
	})
	refused := must(note.Submit(ctx, client, number{429}, corndogs.Label("org", "acme"), corndogs.MaxAttempts(1)))(t)
	task := failedOnce(t, client, refused.UUID)
	equal(t, []string{task.State, task.LastError}, []string{corndogs.StateWaiting, "asking: too many requests"})
	is(t, client.Wait(ctx, must(note.Submit(ctx, client, number{30}, corndogs.Label("org", "zoo"), corndogs.Cost("tokens", 500)))(t).UUID), nil)
	uses := must(client.GetLimit(ctx, "tokens"))(t).Uses
	equal(t, []any{uses[0].Key, uses[0].PausedUntil.IsZero()}, []any{"acme", false})
	equal(t, []any{uses[1].Key, uses[1].Spent, uses[1].PausedUntil.IsZero()}, []any{"zoo", int64(60), true})
}

func TestSyncDeletesOnlyTheSchedulesThatAnApplicationNoLongerDeclares(t *testing.T) {
	ctx, client := begin(t), corndogstest.Server(t)
	periodic := func(name, cron string) corndogs.Periodic {
		return corndogs.Periodic{Schedule: corndogs.Schedule{Name: name, Cron: cron}, Task: note.With(number{})}
	}
	must(client.PutSchedule(ctx, corndogs.Schedule{Name: "shop.manual", Cron: "@daily"}, note.With(number{})))(t)
	must(client.SyncSchedules(ctx, "shop.eu", periodic("old", "@daily")))(t)
	must(client.SyncSchedules(ctx, "shop", periodic("old", "@daily"), periodic("kept", "@daily")))(t)
	is(t, errorOf(client.SyncSchedules(ctx, "shop", periodic("kept", "soon"))), corndogs.ErrInvalid)
	equal(t, must(client.SyncSchedules(ctx, "shop", periodic("kept", "@hourly")))(t), []string{"shop.old"})
	equal(t, len(must(client.Schedules(ctx))(t)), 3)
}

func TestOneKeysUsageIsFoundAndARoundedPeriodIsLogged(t *testing.T) {
	ctx, log := begin(t), &logged{}
	client := open(t, corndogs.Config{Logger: log.logger()}, corndogstest.Start(t))
	is(t, client.SetLimit(ctx, corndogs.Limit{Name: "sms", Amount: 10, Per: 100 * time.Millisecond, By: []string{"org"}}), nil)
	equal(t, log.has("rounded up"), true)
	is(t, client.PauseLimit(ctx, "sms", "10", time.Hour, "unpaid"), nil)
	equal(t, must(client.GetLimitUse(ctx, "sms", "1"))(t), corndogs.LimitUse{Key: "1", Amount: 10})
	equal(t, must(client.GetLimitUse(ctx, "sms", "10"))(t).PauseReason, "unpaid")
	is(t, client.ResumeAllLimitKeys(ctx, "sms"), nil)
	equal(t, must(client.GetLimitUse(ctx, "sms", "10"))(t).PausedUntil.IsZero(), true)
	is(t, errorOf(client.GetLimitUse(ctx, "mms", "1")), corndogs.ErrNotFound)
}

func TestTiersSwitchesAndIndefinitePauses(t *testing.T) {
	ctx, client := begin(t), corndogstest.Server(t)
	limit := corndogs.Limit{
		Name: "calls", Amount: 30, Per: time.Minute, By: []string{"plan", "org"},
		Tiers: map[string]int64{"paid/*": 300}, Smooth: corndogs.On, CountFromEnd: corndogs.On,
	}
	is(t, client.SetLimit(ctx, limit), nil)
	is(t, client.SetLimit(ctx, corndogs.Limit{Name: "calls", CountFromEnd: corndogs.Off}), nil)
	limit.CountFromEnd = 0
	equal(t, must(client.GetLimit(ctx, "calls"))(t).Limit, limit)
	is(t, client.PauseLimit(ctx, "calls", "paid/1", corndogs.Forever, "unpaid"), nil)
	is(t, client.ResumeLimit(ctx, "calls", ""), nil)
	use := must(client.GetLimitUse(ctx, "calls", "paid/1"))(t)
	equal(t, []int{int(use.Amount), use.PausedUntil.Year()}, []int{300, 2262})
}
