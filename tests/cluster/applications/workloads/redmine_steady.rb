# An initializer that takes the clock and chance out of what Redmine stores, so that all columns can be compared.

require 'active_support/testing/time_helpers'

module Steady
  extend ActiveSupport::Testing::TimeHelpers

  START = Time.utc(2026, 1, 5)

  def self.start(week)
    @dice = Random.new(week)
    travel_to START + week.weeks
  end

  def self.hex(bytes)
    @dice.bytes(bytes).unpack1('H*')
  end
end

Steady.start(0)
Rails.application.config.active_job.queue_adapter = :inline
Rails.application.config.after_initialize do
  Redmine::Utils.define_singleton_method(:random_hex) { |bytes| Steady.hex(bytes) }
  # Redmine reads both without ORDER BY, and shows them as they come.
  Journal.prepend(Module.new { def visible_details(*) = super.sort_by(&:id) })
  Redmine::Helpers::TimeReport.prepend(Module.new { def hours = super&.sort_by(&:to_s) })
end
