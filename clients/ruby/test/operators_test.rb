# frozen_string_literal: true

require "timeout"
require_relative "support/helper"

class OperatorsTest < SidekiqTest
  class Endless < Echo
    def perform
      super(:started) && sleep
    ensure
      super(:ended)
    end
  end

  class Stubborn < Echo
    GATES = Hash.new { |gates, jid| gates[jid] = Queue.new }

    def perform = Thread.handle_interrupt(Sidekiq::Shutdown => :never) { super(:started) && GATES[jid].pop }
  end

  class Identified < Echo
    def perform = super(jid, Corndogs::Sidekiq.current_task.queue)
  end

  class Keywords < ActiveJob::Base
    def perform(order:) = EVENTS << order
  end

  # Waits before the job, until the worker has learned that it has lost the lease.
  class Hook
    def call(*)
      lease = Corndogs::Sidekiq::Work.current.instance_variable_get(:@lease)
      EVENTS << :hook
      sleep 0.01 until lease.lost_at || lease.task.attempt > 1
      yield
    end
  end

  def await_abandoned(counts)
    shown = -> { call("ListConnectedWorkers", queue:).dig("workers", 0)&.values_at("abandoned", "abandonedSlots") }
    Timeout.timeout(PATIENCE) { sleep 0.1 until shown.call == counts }
  end

  def test_scheduled_job_can_be_moved_and_run_now
    jid = Identified.set(queue: "other").perform_in(3600)
    work
    update(jid, newQueue: queue)
    await(jid, :scheduled)
    requeue(jid)
    assert_equal [jid, "default"], event
  end

  def test_requeue_and_cancel_interrupt_a_running_job_without_an_overlap
    install(lease: 3)
    jid = Endless.perform_async
    work(concurrency: 2)
    assert_equal [:started], event
    requeue(jid)
    assert_equal [[:ended], [:started]], [event, event]
    call("CancelTask", uuid: uuid(jid))
    assert_equal [:ended], event
    await(Echo.perform_async, :completed)
  end

  def test_time_limit_interrupts_each_attempt_and_is_named_in_the_death
    install(lease: 3, prefetch: true)
    call("SetQueue", queue:, timeLimit: 1)
    jid = Endless.set(corndogs: { max_attempts: 2 }).perform_async
    behind = Echo.set(corndogs: { max_attempts: 1 }).perform_async(1)
    work
    events = Array.new(6) { event }
    assert_equal [[:started], [:ended], [:started], [:ended], [:death, jid, Corndogs::Sidekiq::WorkerLost]], events - [[1]]
    assert_match(/WorkerLost.* time limit of 1s/, await(jid, :dead)["lastError"])
    await(behind, :completed)
  end

  def test_time_limit_reports_the_stack_of_a_job_that_ignores_it
    install(lease: 3, logs: :failed)
    call("SetQueue", queue:, timeLimit: 1)
    jid = Stubborn.set(corndogs: { max_attempts: 1 }).perform_async
    tracker = ->(error, context, _) { EVENTS << [error, task(jid)["errorDetails"]] if context.dig(:job, "jid") == jid }
    Sidekiq.default_configuration.error_handlers << tracker
    work
    assert_equal [:started], event
    error, details = event
    assert_equal "the attempt exceeded its queue's time limit of 1s", error.message
    assert_equal error.class.name, details["errorType"]
    assert_match(/\Aoperators_test.rb in /, details["location"])
    Stubborn::GATES[jid].close
    assert_equal details["stackTrace"], await(jid, :dead).dig("errorDetails", "stackTrace")
    Corndogs::Sidekiq.log_sender.flush
    assert_includes call("ReadTaskLogs", uuid: uuid(jid), attempt: 1).dig("segments", 0, "text"), "ERROR #{error.message}"
  ensure
    Sidekiq.default_configuration.error_handlers.delete(tracker)
  end

  def test_retry_of_a_job_that_outlives_its_lease_occupies_no_thread
    jid = Stubborn.perform_async
    work(concurrency: 2)
    assert_equal [:started], event
    call("ExtendTask", uuid: uuid(jid), attempt: 1, timeout: 1)
    await(jid, :running, attempt: 2)
    Echo.perform_async(1)
    assert_equal [1], event
    Stubborn::GATES[jid].close
    await(jid, :completed)
    assert_empty EVENTS
  end

  def test_job_whose_lease_is_lost_in_a_middleware_starts_only_with_its_next_attempt
    install(lease: 3)
    Sidekiq.default_configuration.server_middleware.add(Hook)
    jid = Echo.perform_async(1)
    work
    assert_equal :hook, event
    call("FailTask", uuid: uuid(jid), attempt: 1, retryAt: 1)
    assert_equal :hook, event
    assert_equal [1], event
  ensure
    Sidekiq.default_configuration.server_middleware.remove(Hook)
  end

  def test_job_that_ignores_its_cancellation_is_shown_in_its_thread
    install(lease: 3)
    jid = Stubborn.perform_async
    work(concurrency: 2)
    assert_equal [:started], event
    call("CancelTask", uuid: uuid(jid))
    await_abandoned(%w[1 1])
    Stubborn::GATES[jid].close
    await_abandoned([nil, nil])
  end

  def test_rerun_has_its_own_jid
    call("SetQueue", queue:, payloadRetention: 3600)
    work
    rerun = call("RerunTask", uuid: await(Identified.perform_async, :completed)["uuid"]).dig("task", "uuid")
    assert_equal rerun, [event, event].last.first
  end

  def test_plain_tasks_run_as_jobs
    work
    { "[1, 2]" => [1, 2], "" => [], "{}" => [], '{"args": [3]}' => [3], '{"a": 1}' => [{ "a" => 1 }] }.each do |text, args|
      submit("Echo", text)
      assert_equal args, event
    end
    submit("OperatorsTest::Keywords", '{"order": 4711}')
    assert_equal 4711, event
    await(submit("Failing", "[]"), :retrying, requestedRetries: 1)
  end

  def test_edited_arguments_apply
    update(Echo.perform_async(1), payload: ["[2]"].pack("m0"))
    work
    assert_equal [2], event
  end

  def test_tasks_that_cannot_run_say_why
    work
    await(submit("String", "[]"), :retrying, lastError: "String is not a job class")
    assert_match(/not JSON/, await(submit("Echo", "hello"), :dead)["lastError"])
    assert_equal [["hello"]], Sidekiq::DeadSet.new.map(&:args)
  end
end
