# frozen_string_literal: true

module Corndogs
  module Sidekiq
    VERSION = "0.7.0"
  end
end
