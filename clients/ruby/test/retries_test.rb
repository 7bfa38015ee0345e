# frozen_string_literal: true

require_relative "support/helper"

class RetriesTest < SidekiqTest
  class Flaky < ActiveJob::Base
    sidekiq_options retry: 0, corndogs: ->(_) { Corndogs::Sidekiq.current_task ? raise("no record") : { unique_key: true } }
    retry_on IOError, wait: 3600, attempts: 2
    retry_on(KeyError, attempts: 1) { nil }
    discard_on ArgumentError

    def perform(error) = raise(Object.const_get(error), "bad")
  end

  class Audited < ActiveJob::Base
    def perform = Echo.perform_async(serialize.slice("job_class", "job_id"))
  end

  def test_job_with_the_running_job_as_its_argument_is_no_retry
    work
    await(Audited.perform_later.provider_job_id, :completed, attempt: 1)
    assert_equal "RetriesTest::Audited", event.first["job_class"]
  end

  def test_retries_are_failed_attempts_of_one_task_and_a_requeue_restores_them
    jid = Failing.set(retry: 1).perform_async
    work
    found = await(jid, :retrying, lastError: "IOError: no route ?")
    assert_equal "helper.rb in Failing#perform", found.dig("errorDetails", "location")
    assert_in_delta 3600, (found["notBefore"].to_i - found["updateTime"].to_i) / 1e9, 600
    update(jid, dueTime: 0)
    await(jid, :dead, failedAttempts: 2)
    assert_equal [:death, jid, IOError], event
    requeue(jid)
    await(jid, :retrying, attempt: 3)
  end

  def test_discarded_jobs_fail_and_do_not_stay_dead
    work
    [{ retry: false }, { retry: 0, dead: false }].each do |options|
      jid = Failing.set(options).perform_async
      await(jid, :canceled)
      assert_equal [[:death, jid, IOError], %w[submitted claimed failed canceled]], [event, history(jid)]
    end
    events = call("GetOverview", queue:).dig("queues", 0, "events")
    assert_equal ["2", nil], events.values_at("failed", "dead")
  end

  def test_retry_queue_moves_the_task
    work
    await(Failing.set(retry_queue: "slow").perform_async, :retrying, queue: queue("slow"), failedAttempts: 1)
  end

  def test_missing_class_is_retried
    work
    assert_match(/NameError/, await(Sidekiq::Client.push("class" => "Gone", "args" => []), :retrying)["lastError"])
  end

  def test_job_that_outgrows_the_payload_limit_is_still_retried
    work
    await(Failing.perform_async("x" * ((1 << 20) - 160)), :retrying, lastError: "IOError: no route ?")
  end

  def test_job_that_has_lost_its_last_worker_dies_without_running
    jid = Echo.set(corndogs: { max_attempts: 1 }).perform_async
    call("GetNextTask", queue:, reportsLostAttempts: true, overrideTimeout: 600)
    call("CleanUpTimedOut", queue:, atTime: (Time.now.to_i + 1200) * (10**9))
    work
    assert_equal [:death, jid, Corndogs::Sidekiq::WorkerLost], event
    await(jid, :dead)
  end

  def test_expired_lease_is_recognized_by_its_field
    tasks = [{ "isLeaseExpired" => false, "lastError" => "lease expired" }, { "isLeaseExpired" => true, "lastError" => "gone" },
             { "lastError" => "IOError" }]
    assert_equal([false, true, false], tasks.map { Corndogs::Sidekiq::Task.new(_1).lease_expired? })
  end

  def test_active_job_retries_in_place_and_a_requeue_restores_its_attempts
    jid = Flaky.set(queue: "other").perform_later("IOError").provider_job_id
    update(jid, newQueue: queue)
    work
    assert_equal "RetriesTest::Flaky", await(jid, :retrying, lastError: "IOError: bad").dig("metadata", "function")
    update(jid, dueTime: 0)
    await(jid, :dead, failedAttempts: 2, queue:)
    requeue(jid)
    await(jid, :retrying, attempt: 3)
  end

  def test_errors_that_active_job_swallows_are_failures
    Corndogs::Sidekiq::Patches::Launcher.observe_active_job
    work
    %w[ArgumentError KeyError].each do |error|
      await(Flaky.perform_later(error).provider_job_id, :canceled, lastError: "#{error}: bad")
    end
  end
end
