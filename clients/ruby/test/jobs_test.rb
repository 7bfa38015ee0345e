# frozen_string_literal: true

require_relative "support/helper"

class JobsTest < SidekiqTest
  class Limited < Echo
    sidekiq_options corndogs: ->(customer, *) { { labels: { customer: }, costs: { tokens: 1.5 }, unique_key: customer } }
  end

  class Resuming < Echo
    sidekiq_options corndogs: { unique_key: true }

    RUNS = [1, 2] # rubocop:disable Style/MutableConstant

    def perform = super(RUNS.shift) && RUNS.any? && raise(Sidekiq::Job::Interrupted)
  end

  class Polling < Resuming
    def perform = Polling.perform_in(3600)
  end

  class Indexing < Echo
    sidekiq_options corndogs: { unique_key: "record", unique_mode: :debounce }

    def perform(title) = super && title == "old" && Indexing.perform_async("new")
  end

  def test_debounce_replaces_a_scheduled_job_and_runs_again_after_a_running_one
    assert_equal Indexing.perform_in(3600, "older"), Indexing.perform_async("old")
    work
    assert_equal [["old"], ["new"]], [event, event]
  end

  def test_mail_has_its_action_as_its_function_and_the_id_of_its_active_job
    data = { "job_class" => "ActionMailer::MailDeliveryJob", "job_id" => "id-1", "arguments" => %w[UserMailer reset deliver_now] }
    wrapper = "ActiveJob::QueueAdapters::SidekiqAdapter::JobWrapper"
    jid = Sidekiq::Client.push("class" => wrapper, "wrapped" => data["job_class"], "args" => [data])
    assert_equal %w[UserMailer#reset id-1], task(jid)["metadata"].values_at("function", "active_job_id")
  end

  def function_of_custom_mail(name = "default", arguments = %w[Mailer issue_add deliver_now])
    data = { "job_class" => "Mailer::DeliveryJob", "job_id" => SecureRandom.uuid, "arguments" => arguments }
    job = { "class" => "ActiveJob::QueueAdapters::SidekiqAdapter::JobWrapper", "wrapped" => data["job_class"] }
    task(Sidekiq::Client.push(job.merge("queue" => name, "args" => [data]))).dig("metadata", "function")
  end

  def test_mail_of_a_custom_delivery_job_has_its_action_as_its_function
    assert_equal "Mailer#issue_add", function_of_custom_mail
    assert_equal "Mailer#issue_add", function_of_custom_mail("default", %w[Mailer issue_add deliver_now! x])
    assert_equal "Mailer::DeliveryJob", function_of_custom_mail("default", %w[Mailer issue_add later])
  end

  def test_custom_delivery_job_remains_the_function_while_a_pause_or_limit_names_it
    name = "Mailer::DeliveryJob"
    call("SetQueue", queue: queue("paused"), pauseFunction: { function: name, paused: true })
    limits = { "override" => { amounts: { name => 1 } }, "tier" => { by: %w[function user], tiers: { "#{name}/*" => 1 } },
               "key" => {}, "unrelated" => { amounts: { "Echo" => 1 } } }
    limits.each { |key, fields| call("SetLimit", limit: { name: queue(key), queues: [queue(key)], by: %w[function], **fields }) }
    call("PauseLimit", name: queue("key"), key: name, pauseFor: -1)
    assert_equal ([name] * 4) + ["Mailer#issue_add"], ["paused", *limits.keys].map { function_of_custom_mail(_1) }
  end

  def test_job_runs_with_its_arguments_and_has_its_class_and_jid_as_labels
    jid = Echo.perform_async("Müller", { "a" => [1.5, nil] })
    work
    assert_equal ["Müller", { "a" => [1.5, nil] }], event
    assert_equal({ "function" => "Echo", "sidekiq_jid" => jid }, await(jid, :completed)["metadata"])
    assert_empty redis("KEYS", "queue*")
  end

  def test_bulk_push_is_split_by_count_and_by_size
    Echo.perform_bulk(Array.new(1001) { [_1] } + Array.new(3) { ["ü" * 300_000] }, batch_size: 5000)
    assert_equal 1004, Sidekiq::Queue.new.size
  end

  def test_oversized_job_raises
    assert_match(/payload/, assert_raises(Corndogs::Sidekiq::Rejected) { Echo.perform_async("x" * 1_100_000) }.message)
  end

  def test_queues_without_weights_have_a_strict_order
    %w[low high].each { |name| Echo.set(queue: name).perform_bulk([[name]] * 3) }
    work(%w[high low])
    assert_equal %w[high high high low low low], Array.new(6) { event.first }
  end

  def test_options_add_labels_and_costs_and_a_duplicate_returns_the_first_jid
    jid = Limited.perform_async(7, "first")
    assert_equal jid, Limited.perform_async(7, "second")
    refute_equal jid, Limited.perform_async(8)
    assert_equal ["7", { "tokens" => "2" }], [task(jid).dig("metadata", "customer"), task(jid)["costs"]]
  end

  def test_invalid_options_raise
    [{ uniq: true }, { unique_key: -> { 1 } }, { unique_key: true, unique_mode: :last }, "text"].each do |corndogs|
      assert_raises(ArgumentError) { Echo.set(corndogs:).perform_async }
    end
  end

  def test_interrupted_job_continues_as_the_same_task
    jid = Resuming.perform_async
    work
    assert_equal [[1], [2]], [event, event]
    refute await(jid, :completed, attempt: 2).key?("failedAttempts")
  end

  def test_unique_job_can_enqueue_its_next_run
    work
    await(Polling.perform_async, :completed)
    assert_equal [Polling.perform_async], Sidekiq::ScheduledSet.new.map(&:jid)
  end

  def test_another_pool_still_pushes_to_its_redis
    Sidekiq::Client.via(Sidekiq.default_configuration.new_redis_pool(1)) do
      Echo.perform_async
      assert_raises(Corndogs::Sidekiq::Unsupported) { Sidekiq::Queue.new.size }
    end
    assert_equal [1, 0], [redis("LLEN", "queue:default"), Sidekiq::Queue.new.size]
  end

  def test_testing_modes_bypass_the_server
    Echo.perform_in(3600)
    capture_io { require "sidekiq/testing" }
    Echo.perform_async(1)
    Sidekiq::Testing.inline! { Echo.perform_async(2) }
    assert_equal [1, [2], 0], [Echo.jobs.size, event, Sidekiq::Stats.new.scheduled_size]
    Sidekiq::ScheduledSet.new.clear
    Sidekiq::Testing.disable!
    assert_equal [0, 1], [Sidekiq::Queue.new.size, Sidekiq::ScheduledSet.new.size]
  ensure
    Sidekiq::Testing.disable!
  end
end
