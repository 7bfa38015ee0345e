# frozen_string_literal: true

require_relative "support/helper"
require "rack"
require "sidekiq/web"

class ApiTest < SidekiqTest
  def fill
    work(["failing"])
    @retrying = Failing.set(queue: "failing").perform_async("retrying-job")
    @dead = Failing.set(queue: "failing", retry: 0, corndogs: { unique_key: true }).perform_async("dead-job")
    @scheduled = Echo.perform_in(3600, "scheduled-job")
    @waiting = Echo.perform_async("waiting-job")
    await(@dead, :dead)
    EVENTS.clear
  end

  def sets = [Sidekiq::Queue, Sidekiq::ScheduledSet, Sidekiq::RetrySet, Sidekiq::DeadSet].map(&:new)

  def test_sets_list_find_and_delete_their_jobs
    fill
    sets.zip([@waiting, @scheduled, @retrying, @dead]) do |set, jid|
      assert_equal [1, [jid]], [set.size, set.map(&:jid)]
      record = set.find_job(jid)
      assert_equal [true, false, 0, nil], [record.delete, record.delete, set.size, set.find_job(jid)]
    end
  end

  def test_delete_spares_a_job_that_has_changed_its_state_since_it_was_read
    jid = Echo.perform_async
    record = Sidekiq::Queue.new.first
    update(jid, newState: "on-hold")
    assert_equal [false, "on-hold"], [record.delete, task(jid).dig("task", "currentState")]
  end

  def test_stats_count_each_status
    fill
    stats = Sidekiq::Stats.new
    assert_equal [0, 1, 1, 1, 1], [stats.workers_size, stats.enqueued, stats.scheduled_size, stats.retry_size, stats.dead_size]
    assert_equal [{ "default" => 1, "failing" => 0 }, %w[default failing]], [stats.queues, Sidekiq::Queue.all.map(&:name)]
  end

  def test_clear_spares_the_queues_of_other_frameworks
    fill
    update(foreign = submit("mail", "{}", "python"), newState: "dead")
    assert_equal [0] * 4, sets.each(&:clear).map(&:count)
    assert_equal "dead", task(foreign)["status"]
    assert_raises(ArgumentError) { Sidekiq::Queue.new("").clear }
  end

  def test_scheduled_job_can_be_rescheduled_and_its_latency_starts_when_it_is_due
    jid = Echo.perform_in(3600, "abc")
    set = Sidekiq::ScheduledSet.new
    set.scan("abc").first.reschedule(later = Time.now + 7200)
    due = Time.now
    set.fetch(later.to_f, jid).first.add_to_queue
    await(jid, :waiting)
    assert_operator Sidekiq::Queue.new.latency, :<=, Time.now - due + 0.1
  end

  def test_latency_of_a_dead_job_starts_at_its_retry
    Echo.perform_async
    call("FailTask", uuid: call("GetNextTask", queue:).dig("task", "uuid"), retryAfter: -1)
    retried = Time.now
    Sidekiq::DeadSet.new.retry_all
    assert_operator Sidekiq::Queue.new.first.enqueued_at, :>=, retried - 0.001
  end

  def test_retry_uses_no_retry_and_kill_notifies
    fill
    Sidekiq::RetrySet.new.retry_all
    await(@retrying, :retrying, attempt: 2)
    assert_equal 0, payload(@retrying)["retry_count"]
    Sidekiq::RetrySet.new.first.kill
    assert_equal [:death, @retrying, RuntimeError], event
    Sidekiq::DeadSet.new.retry_all
    await(@retrying, :retrying, attempt: 3)
    await(@dead, :dead, attempt: 2)
  end

  def test_latency_is_the_longest_wait_behind_many_jobs_that_have_just_become_due
    Sidekiq::Client.push_bulk("class" => Echo, "args" => [[]] * 101, "at" => Time.now.to_f + 3600)
    Echo.perform_async
    waiting_since = Time.now
    sleep 0.2
    call("UpdateTasks", target: { filter: { queue:, statuses: ["scheduled"] } }, dueTime: Corndogs::Sidekiq::Clock.due_time(0))
    waited = Time.now - waiting_since
    assert_operator Sidekiq::Queue.new.latency, :>=, waited - 0.01
    assert_equal 0, Sidekiq::Queue.new("empty").latency
  end

  def test_scan_downloads_only_candidates_and_finds_text_beyond_the_servers_search
    jids = %w[needle-1 needle-x other].map { Echo.perform_in(3600, _1) }
    set = Sidekiq::ScheduledSet.new
    assert_equal [[jids[0]], 3], [set.scan("*ne?dle-[0-9]*").map(&:jid), set.scan("*").count]
    assert_equal jids.first(2).sort, set.corndogs_tasks.enum_for(:search, "needle").map(&:jid).sort
    large = Echo.perform_in(3600, "#{"x" * 70_000}needle-2")
    assert_equal [jids[0], large].sort, set.scan("needle-[0-9]").map(&:jid).sort
  end

  def test_sets_of_other_gems_stay_in_redis
    set = Sidekiq::JobSet.new("failed")
    set.schedule(5, { "class" => "Echo", "args" => [], "jid" => "a" })
    assert_equal [1, %w[a]], [redis("ZCARD", "failed"), set.map(&:jid)]
    set.first.delete
    assert_equal 0, redis("ZCARD", "failed")
  end

  def test_listing_continues_after_deletions
    Sidekiq::Client.push_bulk("class" => Echo, "args" => Array.new(250) { [_1] })
    assert_equal(250, Sidekiq::Queue.new.count { |job| (job.args.first % 50).positive? || job.delete })
  end

  def test_web_shows_the_jobs
    fill
    web = Rack::MockRequest.new(Sidekiq::Web)
    entry = Sidekiq::RetrySet.new.first
    {
      "/queues/default" => "waiting-job", "/scheduled" => "scheduled-job", "/retries" => "retrying-job",
      "/morgue" => "dead-job", "/queues" => "failing", "/retries/#{entry.score}-#{entry.jid}" => "IOError"
    }.each { |path, text| assert_includes web.get(path, "rack.session" => {}).body, text }
  end
end
