# frozen_string_literal: true

require_relative "support/helper"

# The client contract in tests/clients has the rules that all workers share.
class LogsTest < SidekiqTest
  class Scripted
    include Sidekiq::Job
    sidekiq_retry_in { 3600 }
    singleton_class.attr_accessor :script

    def perform = self.class.script.call
  end

  class Retried < ActiveJob::Base
    retry_on IOError, wait: 3600

    def perform = logger.info("> from Active Job") && raise(IOError)
  end

  def setup
    super
    install(logs: :failed)
    @loggers = [Sidekiq.logger, ActiveJob::Base.logger]
    Sidekiq.default_configuration.logger = Sidekiq::Logger.new(@output = StringIO.new, level: :info)
    @rails = ActiveSupport::TaggedLogging.new(ActiveSupport::Logger.new(StringIO.new, level: :debug))
    ActiveJob::Base.logger = @broadcast = ActiveSupport::BroadcastLogger.new(@rails)
    @broadcast.formatter = @rails.formatter
    @broadcast.broadcast_to(Sidekiq.logger)
  end

  def teardown
    super
    Sidekiq.default_configuration.logger, ActiveJob::Base.logger = @loggers
  end

  def start(&script)
    Scripted.script = script
    Scripted.perform_async.tap { work }
  end

  # The lines that start with ">", without their timestamps, once the log contains `last`.
  def lines(jid, last)
    deadline = Corndogs::Sidekiq::Clock.now + PATIENCE
    sleep 0.05 until (text = stored(uuid(jid))).include?(last) || Corndogs::Sidekiq::Clock.now > deadline
    text.scan(/^(?:\S+Z )?((?:[A-Z]+ )?(?:\[.*\] )?> .*)$/).flatten
  end

  def stored(uuid) = call("ReadTaskLogs", uuid:).fetch("segments", []).map { _1["text"] }.join

  def test_a_retry_keeps_each_record_of_both_loggers_once
    jid = start do
      2.times { @broadcast.info("> repeated") }
      @broadcast.debug { Sidekiq.logger.warn("> nested") && "> only for Rails" }
      @rails.tagged("tag").error("> tagged\n> invalid \xFF")
      Sidekiq.logger.debug("> below the level")
      Logger.new(StringIO.new).info("> another logger")
      Thread.new { Sidekiq.logger.info("> another thread") }.join
      @broadcast << "> unterminated"
      raise IOError
    end
    expected = ["INFO > repeated", "INFO > repeated", "WARN > nested", "DEBUG > only for Rails", "ERROR [tag] > tagged",
                "> invalid \uFFFD", "> unterminated"]
    assert_equal expected, lines(jid, "unterminated")
    await(jid, "retrying")
    assert_equal 2, @output.string.scan("> repeated").size
  end

  def test_a_retry_by_active_job_keeps_its_log
    jid = Retried.perform_later.provider_job_id
    work
    await(jid, "retrying")
    assert_match(/\AINFO \[ActiveJob\] \[LogsTest::Retried\] \[\S+\] > from Active Job\z/, lines(jid, "done").join("\n"))
  end

  def test_one_redacting_formatter_in_a_broadcast_keeps_a_secret_out
    Sidekiq.logger.formatter = ->(*, message) { "#{message.to_s.gsub("hunter2", "[FILTERED]")}\n" }
    jid = start { @broadcast.info("> password hunter2") && raise(IOError) }
    assert_equal ["INFO > password [FILTERED]"], lines(jid, "password")
  end

  def test_the_fields_that_a_formatter_adds_are_stored
    jid = start do
      [Sidekiq::Logger::Formatters::Pretty, Sidekiq::Logger::Formatters::JSON, Logger::Formatter].each do |formatter|
        Sidekiq.logger.formatter = formatter.new
        Sidekiq::Context.with(status: "ERROR") { Sidekiq.logger.add(Logger::WARN, "declined", "shop") }
      end
      Sidekiq.logger.info("> last") && raise(IOError)
    end
    lines(jid, "last")
    pretty, json, plain = stored(uuid(jid)).scan(/^\S+Z WARN (.*declined.*)$/).flatten
    assert_match(/\Astatus=ERROR:? declined\z/, pretty)
    assert_equal ["ERROR", "shop: declined"], [JSON.parse(json).dig("ctx", "status"), plain]
  end

  def test_a_long_line_keeps_its_end
    jid = start { Sidekiq.logger.info("> #{"€" * 3000} FinalError") && raise(IOError) }
    assert_match(/\AINFO > €{1334,} \[truncated\] €{290,} FinalError\z/, lines(jid, "truncated").join)
  end

  def test_a_job_that_returns_after_its_cancellation_keeps_its_log
    canceled = Queue.new
    jid = start { Sidekiq.logger.info("> before") && canceled.pop.then { Sidekiq.logger.info("> after") } }
    assert_equal ["INFO > before"], lines(jid, "before")
    call("CancelTask", uuid: uuid(jid), currentState: task(jid)["currentState"])
    await(jid, "canceled")
    canceled.close
    assert_equal ["INFO > before", "INFO > after"], lines(jid, "after")
  end

  def attempt_log(number, state)
    Corndogs::Sidekiq::AttemptLog.new(Corndogs::Sidekiq::Task.new("uuid" => number.to_s, "attempt" => 1)).tap do |log|
      log.state = state
    end
  end

  # Adds logs, and runs one round of the sender, in which the block responds. Returns the names of each call's logs.
  def round(pages: 1, **states, &respond)
    @sender ||= Corndogs::Sidekiq::LogSender.new(Corndogs::Sidekiq::Settings.new(logs: :all))
    states.each { |name, state| @sender.write(attempt_log(name, state), nil, "#{"x" * 4000}\n" * pages) }
    calls = []
    cluster = ->(_, request, **) { respond.call((calls << request[:writes].map { _1[:uuid] }.uniq.join).last) }
    { :@cluster => cluster, :@due_at => 0 }.each { |name, value| @sender.instance_variable_set(name, value) }
    @sender.send(:tick)
    calls
  end

  def test_a_rejected_log_is_sent_last_and_alone
    respond = ->(call) { call.include?("x") ? raise(Corndogs::Sidekiq::Rejected, "blocked") : {} }
    assert_equal %w[xa], round(x: :failed, a: :running, &respond)
    assert_equal "b", round(b: :completed, &respond).first
    assert_equal %w[c x], round(c: :running, &respond) - %w[a]
    assert_equal %w[x], round(&respond)
  end

  def test_failed_attempts_are_sent_first_and_an_outage_rejects_no_log
    assert_equal %w[fr], round(r: :running, f: :failed) { raise Corndogs::Sidekiq::Unavailable }
    assert_equal %w[frc], round(c: :completed) { {} }
  end

  def test_dropped_logs_go_last_in_their_rank_and_block_no_later_rank
    respond = ->(_) { { "dropped" => [*0..99] } }
    calls = round(pages: 16, a: :failed, b: :failed, c: :failed, d: :failed, r: :running, &respond)
    assert_equal [3, 1], calls.map(&:size)
    assert_includes round(&respond).first, "abcd".delete(calls.first)
  end

  def test_a_full_buffer_keeps_a_running_attempt
    buffer = Corndogs::Sidekiq::LogBuffer.new
    logs = [attempt_log(0, :running), *Array.new(20_000) { attempt_log(_1, :failed) }]
    logs.each { |log| log.append("line\n") && buffer.update(log) }
    assert_operator buffer.logs.size, :<, 20_000
    assert_same logs.first, buffer.logs.first
  end

  def test_a_full_buffer_drops_successful_attempts_first_and_leaves_a_gap
    buffer = Corndogs::Sidekiq::LogBuffer.new
    logs = Array.new(150) do |number|
      log = attempt_log(number, number < 100 ? :failed : :completed)
      16.times { log.append("#{"x" * 4095}\n") }
      log.tap { buffer.update(log) }
    end
    assert_operator logs.sum(&:bytesize), :<=, 8 << 20
    assert_equal [65_536], logs.first(100).map(&:bytesize).uniq
    assert_equal [{ uuid: "100", attempt: 1, page: 16, offset: 65_536, text: "" }], logs[100].take_writes
  end

  def test_the_option_overrides_the_environment_variable_and_both_are_validated
    ENV["CORNDOGS_TASK_LOGS"] = "yes"
    assert_match(/CORNDOGS_TASK_LOGS: must be off, failed or all/, assert_raises(ArgumentError) { install }.message)
    assert_match(/logs: must be/, assert_raises(ArgumentError) { install(logs: true) }.message)
    assert_equal :all, Corndogs::Sidekiq::Settings.new(logs: "All").logs
  ensure
    ENV.delete("CORNDOGS_TASK_LOGS")
  end
end
