package corndogs

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/catalystcommunity/corndogs/clients/go/internal/wire"
)

// Schedule is a cron schedule. The server stores it and submits its task once per tick, so no client process has to be
// running.
type Schedule struct {
	Name string
	// Cron has the fields minute, hour, day of month, month and day of week, optionally preceded by the second. It may
	// also be one of @hourly, @daily, @weekly, @monthly and @yearly, or an interval such as "@every 90m".
	Cron string
	// TimeZone is a name such as "Europe/Berlin". The default is UTC.
	TimeZone string
	Missed   Missed
}

// Missed specifies which of the ticks that passed while no node was running still submit a task.
type Missed string

// The default is MissedLast.
const (
	MissedLast Missed = ""
	MissedAll  Missed = "MISSED_TICKS_ALL"
	MissedNone Missed = "MISSED_TICKS_NONE"
)

// ScheduleInfo is a schedule, with its state and statistics.
type ScheduleInfo struct {
	Schedule
	Paused bool
	// Queue and Function describe its task.
	Queue, Function string
	// Next is zero if there are no more ticks. Last is zero if no tick has submitted a task.
	Next, Last time.Time
	LastUUID   string
	// Skipped ticks submitted nothing: they were missed, a live task had the unique key, or the queue was full.
	Submitted, Skipped int64
	// Owner is the application that declared the schedule with [Client.SyncSchedules], if any.
	Owner string
	// LastSuccess is when one of its tasks was last completed. ConsecutiveFailures have become dead or expired since.
	LastSuccess         time.Time
	ConsecutiveFailures int64
	// FailedAttempts also counts from the last success.
	FailedAttempts int64
}

// ScheduleOutcome is a task that a schedule submitted.
type ScheduleOutcome struct {
	UUID string
	Time time.Time
	// IsManual means that it was submitted on request, and not by a tick.
	IsManual bool
	// Status is empty if it is no longer known.
	Status    string
	RunTime   time.Duration
	LastError string
}

// scheduleRequest keeps its task as raw JSON, so that updating a schedule preserves fields that this client doesn't
// know.
type scheduleRequest struct {
	Name      string          `json:"name"`
	Cron      string          `json:"cron"`
	TimeZone  string          `json:"timeZone,omitempty"`
	Missed    Missed          `json:"missed,omitempty"`
	Paused    bool            `json:"paused,omitempty"`
	KeepPause bool            `json:"keepPause,omitempty"`
	Source    string          `json:"declaredBy,omitempty"`
	Task      json.RawMessage `json:"task,omitempty"`
}

type scheduleMessage struct {
	scheduleRequest
	NextTick, LastTick, Submitted, Skipped           wire.Int
	LastTaskUUID                                     string
	LastSuccess, ConsecutiveFailures, FailedAttempts wire.Int
	Recent                                           []struct {
		TaskUUID, Status, LastError string
		Time, RunTimeUs             wire.Int
		IsManual                    bool
	}
}

func (m *scheduleMessage) info() ScheduleInfo {
	var task struct {
		Queue    string
		Metadata map[string]string
	}
	// Without a task, both stay empty.
	_ = json.Unmarshal(m.Task, &task)
	return ScheduleInfo{
		Schedule: Schedule{m.Name, m.Cron, m.TimeZone, m.Missed}, Paused: m.Paused,
		Queue: task.Queue, Function: task.Metadata[functionKey], Owner: task.Metadata[ownerKey],
		Next: m.NextTick.Time(), Last: m.LastTick.Time(), LastUUID: m.LastTaskUUID,
		Submitted: int64(m.Submitted), Skipped: int64(m.Skipped),
		LastSuccess: m.LastSuccess.Time(), ConsecutiveFailures: int64(m.ConsecutiveFailures), FailedAttempts: int64(m.FailedAttempts),
	}
}

// PutSchedule creates or replaces a schedule. It is safe to call at every program start: the next tick stays the same
// if Cron and TimeZone do, and a paused schedule stays paused. With [Unique], a tick is skipped while the previous
// tick's task is live.
func (c *Client) PutSchedule(ctx context.Context, schedule Schedule, task Submission) (ScheduleInfo, error) {
	submit, err := task.request()
	if err != nil {
		return ScheduleInfo{}, err
	}
	request := scheduleRequest{Name: schedule.Name, Cron: schedule.Cron, TimeZone: schedule.TimeZone, Missed: schedule.Missed, KeepPause: true}
	if request.Task, err = json.Marshal(submit); err != nil {
		return ScheduleInfo{}, callError("PutSchedule", err)
	}
	return c.putSchedule(ctx, request)
}

func (c *Client) putSchedule(ctx context.Context, request scheduleRequest) (ScheduleInfo, error) {
	var answer struct{ Schedule scheduleMessage }
	err := c.change(ctx, "ScheduleService/PutSchedule", request, &answer)
	return answer.Schedule.info(), err
}

func (c *Client) findSchedule(ctx context.Context, name string) (*scheduleMessage, error) {
	var answer struct{ Schedule *scheduleMessage }
	err := c.query(ctx, "ScheduleService/GetSchedule", fields{"name": name}, &answer)
	return answer.Schedule, err
}

// orNoSchedule returns err, or ErrNotFound if err is nil.
func orNoSchedule(err error, name string) error {
	if err != nil {
		return err
	}
	return errorf(ErrNotFound, "no such schedule %q", name)
}

// GetSchedule returns a schedule, or [ErrNotFound].
func (c *Client) GetSchedule(ctx context.Context, name string) (ScheduleInfo, error) {
	known, err := c.findSchedule(ctx, name)
	if err != nil || known == nil {
		return ScheduleInfo{}, orNoSchedule(err, name)
	}
	return known.info(), nil
}

// ScheduleOutcomes returns a schedule's most recent tasks, newest first, or [ErrNotFound].
func (c *Client) ScheduleOutcomes(ctx context.Context, name string) (recent []ScheduleOutcome, err error) {
	known, err := c.findSchedule(ctx, name)
	if err != nil || known == nil {
		return nil, orNoSchedule(err, name)
	}
	for _, task := range known.Recent {
		runTime := time.Duration(task.RunTimeUs) * time.Microsecond
		recent = append(recent, ScheduleOutcome{task.TaskUUID, task.Time.Time(), task.IsManual, task.Status, runTime, task.LastError})
	}
	return recent, nil
}

// Schedules returns all schedules, in the order of their names.
func (c *Client) Schedules(ctx context.Context) ([]ScheduleInfo, error) {
	var all []ScheduleInfo
	for after := ""; ; after = all[len(all)-1].Name {
		var page struct {
			Schedules []scheduleMessage
			More      bool
		}
		if err := c.query(ctx, "ScheduleService/ListSchedules", fields{"after": after}, &page); err != nil {
			return nil, err
		}
		for _, schedule := range page.Schedules {
			all = append(all, schedule.info())
		}
		if !page.More || len(page.Schedules) == 0 {
			return all, nil
		}
	}
}

// PauseSchedule suspends a schedule's ticks until [Client.ResumeSchedule].
func (c *Client) PauseSchedule(ctx context.Context, name string) error {
	return c.pauseSchedule(ctx, name, true)
}

// ResumeSchedule resumes a paused schedule. Ticks that passed during the pause are not submitted.
func (c *Client) ResumeSchedule(ctx context.Context, name string) error {
	return c.pauseSchedule(ctx, name, false)
}

func (c *Client) pauseSchedule(ctx context.Context, name string, paused bool) error {
	known, err := c.findSchedule(ctx, name)
	if err != nil || known == nil {
		return orNoSchedule(err, name)
	}
	known.Paused, known.Source = paused, "unchanged"
	_, err = c.putSchedule(ctx, known.scheduleRequest)
	return err
}

// RunSchedule submits a schedule's task now, even if it is paused. Its ticks don't change.
func (c *Client) RunSchedule(ctx context.Context, name string) (TaskInfo, error) {
	var answer wire.TaskResponse
	if err := c.change(ctx, "ScheduleService/RunSchedule", fields{"name": name}, &answer); err != nil || answer.Task == nil {
		return TaskInfo{}, orNoSchedule(err, name)
	}
	return infoOf(answer.Task), nil
}

// DeleteSchedule deletes a schedule, or returns [ErrNotFound]. The tasks that it has submitted are kept.
func (c *Client) DeleteSchedule(ctx context.Context, name string) error {
	var answer struct{ Schedule *scheduleMessage }
	if err := c.change(ctx, "ScheduleService/DeleteSchedule", fields{"name": name}, &answer); err != nil || answer.Schedule == nil {
		return orNoSchedule(err, name)
	}
	return nil
}

// ownerKey is the metadata key that names the application which declared a task's schedule.
const ownerKey = "app"

// Periodic is a schedule and its task, for [Client.SyncSchedules].
type Periodic struct {
	Schedule Schedule
	Task     Submission
}

// SyncSchedules makes these the only schedules of an application, whose name must be unique in the cluster. It stores
// each as APP.NAME, as [Client.PutSchedule] does. If all are accepted, it deletes the schedules that the application
// declared earlier and no longer does, and returns their names.
func (c *Client) SyncSchedules(ctx context.Context, app string, declared ...Periodic) (deleted []string, err error) {
	if app == "" {
		return nil, errorf(ErrInvalid, "SyncSchedules requires the application's name")
	}
	names := map[string]bool{}
	for _, each := range declared {
		name := each.Schedule.Name
		if name == "" || names[name] {
			return nil, errorf(ErrInvalid, "each schedule requires its own name, got %q", name)
		}
		if _, err := each.Task.request(); err != nil {
			return nil, fmt.Errorf("schedule %s: %w", name, err)
		}
		names[name] = true
	}
	for _, each := range declared {
		each.Schedule.Name = app + "." + each.Schedule.Name
		each.Task.settings = each.Task.settings.with([]Option{Label(ownerKey, app)})
		if _, err := c.PutSchedule(ctx, each.Schedule, each.Task); err != nil {
			return nil, fmt.Errorf("schedule %s: %w", each.Schedule.Name, err)
		}
	}
	stored, err := c.Schedules(ctx)
	for _, schedule := range stored {
		if name, hasPrefix := strings.CutPrefix(schedule.Name, app+"."); hasPrefix && schedule.Owner == app && !names[name] {
			// Another instance of the application may have deleted it.
			if err := c.DeleteSchedule(ctx, schedule.Name); err != nil && !errors.Is(err, ErrNotFound) {
				return deleted, err
			}
			deleted = append(deleted, schedule.Name)
		}
	}
	return deleted, err
}
